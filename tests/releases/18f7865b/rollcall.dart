// A Rollcall client for one room, for Dart 3 and servers from 0.5.0 on.
//
// This is an example to copy and adapt, not a library. It is tested with the
// Dart VM on Linux; no phone has run it. It uses dart:io, which excludes
// Flutter web. It follows docs/reference/websocket-protocol.md.
//
//   final room = Room.join(
//     urls: ['wss://rollcall.example.com/ws'],
//     name: 'general',
//     device: storedDeviceId,
//     fetchToken: backEnd.fetchToken,
//     onEvent: (event) {
//       if (event case Message(:final from, :final data)) print('$from: $data');
//     },
//   );
//   await room.send('hello');
//   await room.close();

import 'dart:async';
import 'dart:collection';
import 'dart:convert';
import 'dart:io';
import 'dart:math';

typedef Json = Map<String, Object?>;

sealed class RoomEvent {}

/// A message to the room. The sender receives its own too.
class Message extends RoomEvent {
  Message(this.from, this.data);
  final String from;
  final Object? data;
}

/// The names of all members, after joining and after each change.
class Roster extends RoomEvent {
  Roster(this.names);
  final Set<String> names;
}

/// Messages may be missing here. Reload what you derive from them.
class Gap extends RoomEvent {}

/// A connection or an attempt failed. The client tries again.
class Reconnecting extends RoomEvent {
  Reconnecting(this.cause);
  final Object cause;
}

/// The client has stopped for good. This is the last event.
class Closed extends RoomEvent {
  Closed(this.cause);
  final RollcallException cause;
}

class RollcallException implements Exception {
  RollcallException(this.code, this.message);

  /// An error code of the server, `queue_full`, `no_name` or `closed`.
  final String code;
  final String message;

  @override
  String toString() => '$code: $message';
}

/// Membership of one room, kept across connections, servers and sessions.
class Room {
  /// Joins the room [name] as [memberName], or else as the token's subject.
  /// A server without authentication, such as `rollcall dev`, needs the former.
  ///
  /// Generate [device] once per installation and store it. [fetchToken] must
  /// return a new token for the same subject.
  Room.join({
    required List<String> urls,
    required this.name,
    required this.device,
    required this.fetchToken,
    required this.onEvent,
    this.memberName,
  }) : _servers = _Servers(List.of(urls)) {
    if (urls.isEmpty) throw ArgumentError('urls is empty');
    _timer = Timer(Duration.zero, _connect);
  }

  final String name;
  final String? memberName;
  final String device;
  final Future<String> Function() fetchToken;

  /// A callback, because a paused stream would buffer without limit.
  final void Function(RoomEvent) onEvent;

  final _Servers _servers;
  final String _origin = 'client/${_randomId()}';
  final Queue<_Send> _outbox = Queue();
  final Set<String> _roster = {};
  final List<Json> _snapshotParts = [];
  _Connection? _connection;
  Timer? _timer; // The next attempt or, while connected, the token refresh.
  String? _token;
  String? _cluster;
  String? _username;
  int? _session;
  int? _position;
  int _lastId = 0;
  int _failures = 0;
  bool _registered = false;
  bool _closed = false;

  /// Sends JSON [data] in call order, and completes once it is committed.
  ///
  /// Waits while the client is offline. After a [RollcallException] with the
  /// code `outcome_unknown`, the message may have been delivered, so sending it
  /// again could double it. After any other code, it was not delivered.
  Future<void> send(Object? data) async {
    if (_closed) throw RollcallException('closed', 'the room is closed');
    if (_outbox.length >= _maxQueuedSends) {
      throw RollcallException('queue_full', 'await earlier sends first');
    }
    final text = jsonEncode(data);
    if (utf8.encode(text).length > _maxDataBytes) {
      // The server might close each connection that carries it.
      throw RollcallException('too_large', 'data exceeds $_maxDataBytes bytes');
    }
    // A retry must be identical, even if the caller changes its object.
    final send = _Send(jsonDecode(text));
    _outbox.add(send);
    unawaited(_flush());
    return send.done.future;
  }

  /// Leaves the room and fails unanswered sends. If the client is offline, the
  /// others see it leave when its session expires.
  Future<void> close() async {
    if (_closed) return;
    _closed = true;
    final connection = _connection;
    try {
      if (connection != null && connection.isWelcomed) {
        final leaving = connection.request('DisconnectUser', _member);
        await leaving.timeout(_responseTimeout);
      }
    } on Exception {
      // The registration expires with the session.
    }
    _stop(RollcallException('closed', 'closed by the application'));
  }

  Json get _member => {'username': _username, 'device': device};

  Future<void> _connect() async {
    final connection = _Connection(_origin, () => ++_lastId, _handleFrame);
    _connection = connection;
    try {
      _token ??= await fetchToken().timeout(_tokenTimeout);
      await connection.open(_servers.url, _servers.openTimeout);
      final welcome = await _hello(connection);
      _handleWelcome(welcome);
      _servers.learn(welcome, connection.openTime);
      _scheduleRefresh(connection, welcome);
      if (!_registered && !_closed) {
        await connection.request('ConnectUser', _member);
        _registered = true;
      }
      _snapshotParts.clear();
      await connection.request('Subscribe', {
        'room': name,
        'messages': 0,
        if (_position != null) 'since': _position,
      });
      _failures = 0;
      connection.ready = true;
      unawaited(_flush());
    } catch (error) {
      connection.close(error);
    }
    _handleFailure(await connection.closed.future);
  }

  void _handleFailure(Object cause) {
    _timer?.cancel();
    if (_closed) return;
    if (cause is RollcallException) {
      if (cause.code != 'unauthenticated') return _stop(cause);
      _token = null;
    }
    final isUnreached = _token != null && !_connection!.isWelcomed;
    _servers.advance(isUnreachable: isUnreached || cause == _silence);
    final pause = _servers.isSpareNext ? Duration.zero : _backoff(_failures++);
    _timer = Timer(pause, _connect);
    _emit(Reconnecting(cause));
  }

  Future<Json> _hello(_Connection connection) => connection.request('Hello', {
    'versions': [1],
    'token': _token,
    if (_session != null) 'session': _session,
  });

  void _handleWelcome(Json welcome) {
    final member = memberName ?? welcome['subject'];
    if (member == null) {
      throw RollcallException('no_name', 'no token subject; pass memberName');
    }
    final sameCluster = welcome['cluster'] == _cluster;
    if (!sameCluster || welcome['session'] != _session) {
      _reviewUnansweredSend(welcome);
    }
    if (!sameCluster && _position != null) {
      _position = null;
      _emit(Gap());
    }
    if (welcome['resumed'] != true) _registered = false;
    _cluster = welcome['cluster'] as String;
    _session = welcome['session'] as int;
    _username = '$name/$member';
  }

  /// Decides whether a send of an expired session can be repeated safely.
  void _reviewUnansweredSend(Json welcome) {
    final send = _outbox.firstOrNull;
    final attempt = send?.attempt;
    if (send == null || attempt == null) return;
    final resultsSince = welcome['results_since'] as int?;
    if (welcome['cluster'] != _cluster ||
        resultsSince == null ||
        resultsSince > attempt.session) {
      _finish(send, RollcallException('outcome_unknown', 'session expired'));
    } else if (attempt.id >= (welcome['next_id'] as int)) {
      send.attempt = null; // It was never applied, and gets a new id.
    }
  }

  void _scheduleRefresh(_Connection connection, Json welcome) {
    connection.heartbeat = _ms(welcome['heartbeat_ms'] as int);
    final lifetimeMs = welcome['token_expires_in_ms'] as int?;
    if (lifetimeMs == null || connection.closed.isCompleted) return;
    _timer = Timer(_ms(max(lifetimeMs * 3 ~/ 4, 1000)), () async {
      try {
        _token = await fetchToken().timeout(_tokenTimeout);
      } on Exception {
        // The old token still works, and its Welcome schedules another try.
      }
      try {
        final renewed = await _hello(connection);
        if (renewed['resumed'] != true) throw const _Lost('session expired');
        _scheduleRefresh(connection, renewed);
      } catch (error) {
        connection.close(error);
      }
    });
  }

  /// Sends one message at a time, so that retries cannot reorder them.
  Future<void> _flush() async {
    final connection = _connection;
    if (connection == null || !connection.ready) return;
    connection.ready = false;
    while (_outbox.isNotEmpty && !_closed && !connection.closed.isCompleted) {
      final send = _outbox.first;
      final attempt = send.attempt ??= _Attempt(++_lastId, _session!);
      final payload = {..._member, 'data': send.data};
      try {
        await connection.request(
          'SendMessage',
          payload,
          id: attempt.id,
          onTransmit: () => attempt.transmissions++,
        );
        _finish(send, null);
      } on RollcallException catch (error) {
        // The refusal of a retry says nothing about the earlier transmissions.
        final isUnknown =
            attempt.transmissions > 1 ||
            const {'stale_request', 'internal'}.contains(error.code);
        _finish(send, isUnknown ? _unknown(error) : error);
      } on _Lost {
        return; // The next connection resends it.
      }
    }
    connection.ready = true;
  }

  void _finish(_Send send, RollcallException? error) {
    if (!_outbox.remove(send)) return;
    error == null ? send.done.complete() : send.done.completeError(error);
  }

  void _handleFrame(String type, Json payload) {
    switch (type) {
      case 'Subscribed' || 'Users':
        _snapshotParts.add(payload);
        if (payload['more'] != true) _applySnapshot();
        return;
      case 'SessionReplaced' when !_closed:
        return _stop(RollcallException('closed', 'device joined elsewhere'));
      case 'Message':
        _emit(Message(_shortName(payload), payload['data']));
      case 'UserConnected' || 'UserUpdated':
        if (_roster.add(_shortName(payload))) _emit(Roster({..._roster}));
      case 'UserDisconnected':
        if (payload['online'] != true && _roster.remove(_shortName(payload))) {
          _emit(Roster({..._roster}));
        }
      default:
        return;
    }
    if (payload['ordered'] != false) _position = payload['revision'] as int;
  }

  void _applySnapshot() {
    final parts = List.of(_snapshotParts);
    _snapshotParts.clear();
    _position = parts.first['revision'] as int;
    if (parts.first['recovered'] == true) return;
    _roster
      ..clear()
      ..addAll(parts.expand((part) => _list(part['users'])).map(_shortName));
    _emit(Roster({..._roster}));
    if (parts.any((part) => part['messages_lost'] == true)) _emit(Gap());
    for (final message in parts.expand((part) => _list(part['messages']))) {
      _emit(Message(_shortName(message), message['data']));
    }
  }

  String _shortName(Json item) =>
      (item['username'] as String).substring(name.length + 1);

  void _stop(RollcallException cause) {
    _closed = true;
    _timer?.cancel();
    _connection?.close(cause);
    for (final send in List.of(_outbox)) {
      _finish(send, send.attempt == null ? cause : _unknown(cause));
    }
    _emit(Closed(cause));
  }

  /// An exception of the application must not interrupt the protocol.
  void _emit(RoomEvent event) => Zone.current.runUnaryGuarded(onEvent, event);
}

/// Chooses the URL of each attempt.
///
/// If a server answers at a URL that none advertises, that may be a load
/// balancer in front of private addresses. The advertised URLs are then only
/// spares, of which one is tried briefly after a failed attempt or silence.
class _Servers {
  _Servers(this._seeds) : _urls = List.of(_seeds);

  bool isSpareNext = false;

  final List<String> _seeds;
  List<String> _urls;
  List<String> _spares = [];
  Duration _openTime = Duration.zero;

  String get url => (isSpareNext ? _spares : _urls).first;

  Duration get openTimeout =>
      isSpareNext ? _openTime + _spareTimeout : _responseTimeout;

  /// Takes the members of a Welcome that arrived through [url].
  void learn(Json welcome, Duration openTime) {
    final current = url;
    final members = _list(welcome['members']);
    final advertised = {for (final member in members) member['url'] as String};
    final known = {..._seeds, if (advertised.contains(current)) ...advertised};
    // Keeping the order makes failed servers the last to be tried again.
    _urls = {current, ..._urls.where(known.contains), ...known}.toList();
    _spares = advertised.difference(known).toList()..shuffle();
    // The URL may be another name of this server, and then fails with it.
    for (final own in members.where((it) => it['node'] == welcome['node'])) {
      if (_spares.remove(own['url'])) _spares.add(own['url'] as String);
    }
    _openTime = openTime;
    isSpareNext = false;
  }

  /// Moves on after a connection or an attempt has failed.
  void advance({required bool isUnreachable}) {
    final failed = isSpareNext ? _spares : _urls;
    failed.add(failed.removeAt(0));
    isSpareNext = isUnreachable && !isSpareNext && _spares.isNotEmpty;
  }
}

class _Send {
  _Send(this.data);
  final Object? data;
  final Completer<void> done = Completer();
  _Attempt? attempt;
}

/// The identity under which the cluster applies a send at most once.
class _Attempt {
  _Attempt(this.id, this.session);
  final int id;
  final int session;
  int transmissions = 0;
}

/// A failure that another connection can cure.
class _Lost implements Exception {
  const _Lost(this.reason);
  final String reason;

  @override
  String toString() => reason;
}

/// One WebSocket: matches responses to requests and detects a silent server.
class _Connection {
  _Connection(this._origin, this._nextId, this._onFrame);

  /// Completes with the cause.
  final Completer<Object> closed = Completer();

  /// Subscribed, with no send in flight.
  bool ready = false;
  Duration? heartbeat;
  Duration openTime = Duration.zero;

  final String _origin;
  final int Function() _nextId;
  final void Function(String type, Json payload) _onFrame;
  final HttpClient _http = HttpClient();
  final Map<int, Completer<Json>> _pending = {};
  final Stopwatch _sincePing = Stopwatch()..start();
  WebSocket? _socket;
  Timer? _idle;
  Timer? _deadline;
  Timer? _responseDeadline;
  int? _unansweredProbe;

  bool get isWelcomed => heartbeat != null;

  Future<void> open(String url, Duration timeout) async {
    _checkOpen();
    final watch = Stopwatch()..start();
    final opening = WebSocket.connect(url, customClient: _http);
    final socket = await opening.timeout(timeout);
    openTime = watch.elapsed;
    _socket = socket;
    socket.listen(_receive, onError: close, onDone: _handleDone);
    if (closed.isCompleted) unawaited(socket.close());
  }

  /// Returns the response's payload. Throws [RollcallException] if the request
  /// is refused for good, and [_Lost] if the connection ends first.
  Future<Json> request(
    String type,
    Json payload, {
    int? id,
    void Function()? onTransmit,
  }) async {
    id ??= _nextId();
    for (var retries = 0; ; retries++) {
      _checkOpen();
      onTransmit?.call();
      final response = await _exchange(type, id, payload);
      final body = response['payload'] as Json? ?? {};
      if (response['type'] != 'Error') return body;
      final error = RollcallException('${body['code']}', '${body['message']}');
      if (error.code == 'no_quorum') {
        close(const _Lost('no quorum'));
      } else if (body['retry'] == true) {
        final atLeast = _ms(body['retry_after_ms'] as int? ?? 0);
        await Future<void>.delayed(atLeast + _backoff(retries));
      } else {
        throw error;
      }
    }
  }

  void close(Object cause) {
    if (closed.isCompleted) return;
    closed.complete(cause);
    _idle?.cancel();
    _deadline?.cancel();
    _responseDeadline?.cancel();
    _http.close(force: true);
    _socket?.close(WebSocketStatus.normalClosure).ignore();
    for (final response in _pending.values) {
      response.completeError(_Lost('$cause'));
    }
    _pending.clear();
  }

  void _checkOpen() {
    if (closed.isCompleted) throw const _Lost('connection closed');
  }

  Future<Json> _exchange(String type, int id, Json payload) {
    final response = _pending[id] = Completer();
    _transmit(type, id, payload);
    if (_pending.length == 1) _restartResponseDeadline();
    final slow = Timer(_probeDelay, _probe);
    return response.future.whenComplete(slow.cancel);
  }

  void _restartResponseDeadline() {
    _responseDeadline?.cancel();
    if (_pending.isEmpty) return;
    const cause = _Lost('response timed out');
    _responseDeadline = Timer(_responseTimeout, () => close(cause));
  }

  void _transmit(String type, int id, Json payload) => _socket?.add(
    jsonEncode({
      'type': type,
      'origin': _origin,
      'id': id,
      'payload': payload,
      // Only whole frames show that a slow network is making progress.
      if (type == 'Hello') ...{'part_bytes': 4096, 'upload_progress': true},
    }),
  );

  void _probe() {
    if (!isWelcomed || _deadline != null) return;
    _unansweredProbe = _ping();
    _deadline = Timer(_probeTimeout, () => close(_silence));
  }

  int _ping() {
    final id = _nextId();
    _sincePing.reset();
    _transmit('Ping', id, {});
    return id;
  }

  /// Gives requests more time after a frame that explains their delay. Other
  /// events explain nothing once a Pong has arrived behind them.
  void _noteProgress(String type, Object? id) {
    final isTransfer = type == 'Users' || type == 'Receiving';
    final isResponse = _pending.remove(id) != null;
    if (id == _unansweredProbe) _unansweredProbe = null;
    final isBacklog = id == null && _unansweredProbe != null;
    if (isTransfer || isResponse || isBacklog) _restartResponseDeadline();
    // The server's own pings wait behind a download, so their pongs are late.
    if (isWelcomed && _sincePing.elapsed >= heartbeat!) _ping();
  }

  void _receive(Object? text) {
    if (closed.isCompleted) return;
    _deadline?.cancel();
    _deadline = null;
    _idle?.cancel();
    _idle = Timer(heartbeat ?? _responseTimeout, _probe);
    try {
      final frame = jsonDecode(text as String) as Json;
      final type = frame['type'] as String;
      if (type == 'GoingAway') return close(const _Lost('server going away'));
      _pending[frame['id']]?.complete(frame);
      _noteProgress(type, frame['id']);
      _onFrame(type, frame['payload'] as Json? ?? {});
    } catch (error) {
      close(error); // Skipping the frame could lose a message silently.
    }
  }

  /// dart:io also reports network errors as 1002, so that code is not final.
  void _handleDone() => close(switch (_socket?.closeCode) {
    4100 => RollcallException('unauthenticated', 'token expired'),
    4101 => RollcallException('closed', 'session ended by an operator'),
    final code => _Lost('connection closed with $code'),
  });
}

RollcallException _unknown(RollcallException cause) =>
    RollcallException('outcome_unknown', 'may have been delivered; $cause');

List<Json> _list(Object? items) => (items as List<Object?>? ?? []).cast();

Duration _ms(int milliseconds) => Duration(milliseconds: milliseconds);

/// A random wait whose limit doubles from 200 ms to 5 s.
Duration _backoff(int failures) =>
    _ms(_random.nextInt(min(200 << min(failures, 5), 5000)));

String _randomId() =>
    base64Url.encode(List.generate(18, (_) => _random.nextInt(256)));

final Random _random = Random.secure();
const _Lost _silence = _Lost('server silent');
const int _maxDataBytes = 128 * 1024;
const int _maxQueuedSends = 256;
const Duration _probeDelay = Duration(seconds: 1);
const Duration _probeTimeout = Duration(seconds: 2);
const Duration _responseTimeout = Duration(seconds: 5);
const Duration _spareTimeout = Duration(seconds: 2);
const Duration _tokenTimeout = Duration(seconds: 30);
