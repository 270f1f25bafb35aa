// One WebSocket: matches responses to requests, and joins their parts. It retries nothing.

import 'dart:async';
import 'dart:convert';

import 'errors.dart';
import 'patience.dart';
import 'random.dart';
import 'transport.dart';
import 'watchdog.dart';
import 'wire.dart';

/// Receives a whole response. If it throws, the connection closes.
typedef OnResponse = void Function(Json payload, RollcallException? error);

/// The client id and its request ids, which outlive connections and sessions.
final class Identity {
  final String origin = 'client/${randomId(18)}';
  int _lastId = 0;

  int nextId() => ++_lastId;
}

abstract interface class ConnectionListener {
  void handleOpen();

  void handleEvent(String type, Json payload);

  /// Called while a large transfer is advancing, which explains why responses are late.
  void handleProgress();

  void handleClose(RollcallException cause);
}

final class Connection implements TransportListener {
  /// The handshake and the `Welcome` may each take [_openTimeout], or longer on a slow line.
  Connection(Dial dial, this.url, this._identity, this._patience, this._openTimeout, this.listener)
    : _dialedAt = _patience.now() {
    _watchdog = Watchdog(_patience, _ping, _timeOut);
    _transport = dial(url, this);
    _limitOpening(_openTimeout);
  }

  final Uri url;
  final Identity _identity;
  final Patience _patience;
  final Duration _dialedAt;
  final Duration _openTimeout;
  ConnectionListener listener;

  /// The unanswered requests by id, oldest first. Pings have their own map, because their responses
  /// overtake others.
  final Map<int, _Pending> _pending = {};
  final Map<int, _Sent> _pings = {};
  late final Watchdog _watchdog;
  late final Transport _transport;
  Timer? _opening;
  Timer? _wakeDeadline;
  int _sent = 0;
  bool _isOpen = false;
  bool _isWelcomed = false;
  bool _isClosed = false;

  /// Whether this attempt to connect has failed at once and without a response, as at a closed
  /// port.
  bool isRefused = false;

  /// Whether the gateway has reported that it has lost its log store.
  bool isInOutage = false;

  /// Set only on a connection to a gateway. It is called with `isServed: true` when the gateway
  /// serves a request, and with `false` when the gateway refuses one with `no_quorum`.
  void Function({required bool isServed})? onOutcome;

  bool get isWelcomed => _isWelcomed;

  void handleWelcome(Duration heartbeat) {
    _isWelcomed = true;
    _opening?.cancel();
    _wakeDeadline?.cancel();
    _watchdog.interval = heartbeat;
  }

  /// Sends a request. [payload] is JSON text, and [envelope] has further top-level fields of the
  /// message.
  void request(String type, int id, String payload, OnResponse onResponse, [Json? envelope]) {
    _pending[id] = _Pending(_send(type, id, payload, envelope), onResponse);
    if (_isWelcomed && _pending.length == 1) _watchdog.awaitResponse();
  }

  void wake() {
    if (_isWelcomed) return _watchdog.wake();
    _wakeDeadline ??= Timer(
      _patience.stretch(probeTimeout),
      () => _timeOut('the network has changed'),
    );
  }

  void close(RollcallException cause) {
    if (_isClosed) return;
    _isClosed = true;

    _opening?.cancel();
    _wakeDeadline?.cancel();
    _watchdog.stop();
    _transport.close();
    listener.handleClose(cause);
  }

  @override
  void handleOpen() {
    if (_isClosed) return;
    _isOpen = true;
    _wakeDeadline?.cancel();
    _wakeDeadline = null;

    _patience.handleOpen(_dialedAt);
    final welcomeTimeout = _patience.stretch(probeTimeout);
    _limitOpening(welcomeTimeout > _openTimeout ? welcomeTimeout : _openTimeout);
    listener.handleOpen();
  }

  @override
  void handleMessage(Object? message) {
    if (_isClosed) return;
    _watchdog.handleMessage();

    try {
      final frame = jsonDecode(message as String) as Json;
      final type = frame['type'] as String;
      final payload = frame['payload'] as Json? ?? {};
      if (frame['id'] case final int id) return _handleResponse(id, type, payload);
      _handleEvent(type, payload, message.length);
    } catch (error) {
      // The connection is closed, because skipping the message could lose an event without telling
      // the application.
      final cause = 'the server sent an invalid message (${error.runtimeType})';
      close(RollcallException(ErrorCode.unreachable, cause));
    }
  }

  /// Converts the close code to an error. The codes 1002 and 1007 do not stop the client, because
  /// `dart:io` also uses them for network errors.
  @override
  void handleClose(int? code, String cause) {
    isRefused = !_isOpen && code != 1013 && _patience.now() - _dialedAt <= _quickConnect;
    close(
      RollcallException(switch (code) {
        4100 => ErrorCode.unauthenticated,
        1009 || 4101 => ErrorCode.closed,
        _ => ErrorCode.unreachable,
      }, cause),
    );
  }

  void _handleResponse(int id, String type, Json payload) {
    if (_pings.remove(id) case final ping?) {
      _patience.handlePong(ping.at);
      return _watchdog.handlePong(ping.position);
    }

    final pending = _pending[id];
    if (pending == null) return;
    _patience.handleResponse(pending.sent.at);

    if (const {'Subscribed', 'UserAddress', 'Users'}.contains(type)) {
      payload = pending.addPart(payload);
      if (payload['more'] == true) return _noteProgress();
    }

    final wasOldest = id == _pending.keys.first;
    _pending.remove(id);
    if (wasOldest) _pending.isEmpty ? _watchdog.stopAwaiting() : _watchdog.awaitResponse();
    pending.onResponse(payload, type == 'Error' ? readError(payload) : null);
  }

  void _handleEvent(String type, Json payload, int size) {
    if (_pending.values.firstOrNull case final oldest? when _isWelcomed) {
      if (type == 'Receiving' || _watchdog.isBacklog(size, oldest.sent.position)) _noteProgress();
    }
    listener.handleEvent(type, payload);
  }

  void _noteProgress() {
    _watchdog.awaitResponse();
    listener.handleProgress();
  }

  int _ping() {
    final id = _identity.nextId();
    final sent = _send('Ping', id, '{}', null);
    _pings[id] = sent;
    return sent.position;
  }

  _Sent _send(String type, int id, String payload, Json? envelope) {
    final origin = _sent == 0 ? _identity.origin : null;
    final head = jsonEncode({'type': type, 'origin': ?origin, 'id': id, ...?envelope});
    _transport.send('${head.substring(0, head.length - 1)},"payload":$payload}');
    return (position: ++_sent, at: _patience.now());
  }

  void _limitOpening(Duration timeout) {
    _opening?.cancel();
    final cause = 'no answer from ${describeUrl(url)} in ${timeout.inSeconds} s';
    _opening = Timer(timeout, () => _timeOut(cause));
  }

  void _timeOut(String cause) => close(RollcallException(ErrorCode.timeout, cause));
}

/// When a request was sent, and its position among the connection's messages. Its id does not give
/// that position, because a retry keeps its old id.
typedef _Sent = ({int position, Duration at});

final class _Pending {
  _Pending(this.sent, this.onResponse);

  final _Sent sent;
  final OnResponse onResponse;
  Json? _whole;

  /// Merges one part of a response into the earlier ones, and returns the result so far.
  Json addPart(Json part) {
    final whole = _whole;
    if (whole == null) return _whole = part;

    for (final field in const ['users', 'unknown', 'messages']) {
      ((whole[field] ??= <Object?>[]) as List<Object?>).addAll(readList(part[field]));
    }
    if (part['messages_lost'] == true) whole['messages_lost'] = true;
    return whole..['more'] = part['more'];
  }
}

/// An attempt that fails within this time counts as refused by a stopped server. One that fails
/// later may have reached an overloaded gateway.
const _quickConnect = Duration(milliseconds: 500);
