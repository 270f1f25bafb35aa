// Keeps one authenticated connection open: chooses servers, backs off, and renews the token.

import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'connection.dart';
import 'errors.dart';
import 'events.dart';
import 'patience.dart';
import 'random.dart';
import 'search.dart';
import 'servers.dart';
import 'tokens.dart';
import 'transport.dart';
import 'watchdog.dart';
import 'wire.dart';

abstract interface class LinkListener {
  /// Called for each new connection. [isNewSession] means that the earlier session has ended, and
  /// with it the client's registrations.
  void handleWelcome(Connection connection, Json welcome, {required bool isNewSession});

  void handleEvent(String type, Json payload);

  void handleProgress();

  /// Called when a connection or an attempt to connect has failed, and the client will try again.
  void handleLoss(RollcallException cause);

  /// The link has stopped for good.
  void handleEnd(RollcallException cause);

  void report(RollcallEvent event);
}

final class Link implements ConnectionListener {
  Link(
    this._dial,
    this._servers,
    this._tokens,
    this._identity,
    this._heartbeat,
    this._patience,
    this._listener,
  ) {
    _attempt = Timer(Duration.zero, _connect);
  }

  final Dial _dial;
  final Servers _servers;
  final Tokens _tokens;
  final Identity _identity;
  final Duration? _heartbeat;
  final LinkListener _listener;
  final Patience _patience;
  final Set<Completer<void>> _renewals = {};
  Connection? _connection;
  Search? _search;
  Timer? _attempt;
  Timer? _tokenDeadline;
  Timer? _renewal;
  Timer? _stable;
  Json? _welcome;
  String? _token;

  /// The time from the latest `Welcome` to the renewal of its token.
  Duration _renewalInterval = Duration.zero;

  /// The minimum pause before the next attempt, if a server has asked for one.
  Duration _notBefore = Duration.zero;

  /// The failures and refused tokens since a connection was last stable.
  int _failures = 0;
  int _refusedTokens = 0;

  /// The attempts that have timed out since the last `Welcome`.
  int _timeouts = 0;
  bool _isStopped = false;

  /// The latest `Welcome`.
  Json? get welcome => _welcome;

  bool get isConnected => _isWelcomed && !_connection!.isInOutage;

  bool get _isWelcomed => _connection?.isWelcomed ?? false;

  void wake() {
    if (_isStopped) return;
    _timeouts = 0;
    if (!isConnected) _failures = 0;

    if (_connection case final connection?) {
      connection.wake();
    } else if (_attempt!.isActive) {
      _attempt!.cancel();
      _attempt = Timer(Duration.zero, _connect);
    } else {
      // The client is waiting for the token callback, whose request may have gone out on the
      // previous network and may never finish. So it gets a deadline.
      _tokenDeadline ??= Timer(_patience.stretch(probeTimeout), () => _tokens.abort(_tokenOverdue));
    }
  }

  /// Sends a new token on the open connection. If that fails, the previous one stays in use.
  Future<void> renew() async => _sendToken(await _tokens.fetch());

  Future<void> _sendToken(String? token) async {
    final connection = _connection;
    if (connection == null || !connection.isWelcomed) {
      _token = token;
      throw const RollcallException(ErrorCode.unreachable, 'the next connection gets the token');
    }

    final done = Completer<void>();
    _renewals.add(done);
    _greet(connection, token, (payload, error) {
      if (error == null) _handleRenewal(connection, payload, token);
      // `no_quorum` means an outage, as when a gateway has lost its log store, and not that the new
      // token is invalid. Keep the new token for the next connection, because the previous token
      // may expire before the outage ends.
      if (error?.code == ErrorCode.noQuorum) _token = token;
      if (_renewals.remove(done)) error == null ? done.complete() : done.completeError(error);
      // The token has another subject, so the client must not go on as the previous user.
      if (error?.code == ErrorCode.forbidden) connection.close(error!);
    });
    return done.future;
  }

  void stop(RollcallException cause) {
    if (_isStopped) return;
    _isStopped = true;

    _attempt?.cancel();
    _tokens.abort(cause);
    _connection?.close(cause);
    _listener.handleEnd(cause);
  }

  @override
  void handleOpen() {
    final connection = _connection!;
    _greet(connection, _token, (payload, error) {
      if (error == null) return _handleWelcome(connection, payload);
      _notBefore = readRetryAfter(payload);
      connection.close(error);
    });
  }

  @override
  void handleEvent(String type, Json payload) => switch (type) {
    'MembersChanged' => _servers.learn(payload),
    'GoingAway' => _connection!.close(_goingAway),
    'OutageBegan' => _beginOutage(_connection!),
    'OutageEnded' => _endOutage(_connection!),
    _ => _listener.handleEvent(type, payload),
  };

  @override
  void handleProgress() => _listener.handleProgress();

  @override
  void handleClose(RollcallException cause) {
    final wasConnected = _isWelcomed;
    final isRefused = _connection!.isRefused;
    _connection = null;
    _stopSearch();
    _renewal?.cancel();
    _stable?.cancel();
    for (final renewal in _renewals) {
      renewal.completeError(cause);
    }
    _renewals.clear();

    if (_isStopped) return;
    final isTokenRefused = cause.code == ErrorCode.unauthenticated;
    if (isTokenRefused) {
      _token = null;
      _refusedTokens++;
    }
    if (_isFinal(cause)) return stop(cause);

    final isTimeout = cause.code == ErrorCode.timeout;
    if (isTimeout && !wasConnected) _timeouts++;
    // After a gateway has refused the connection at once, the next one is tried without a pause.
    // Trying stopped gateways puts no load on the others.
    final isGateway = _welcome?.containsKey('max_connections') ?? false;
    final continuesRound = isGateway && !wasConnected && _servers.continuesRound() && isRefused;

    if (isTokenRefused && _refusedTokens == 1) {
      // This is the first refusal of a token, which has probably expired during an outage. The
      // server itself works, so the client tries the same server again with a new token.
      _failures = 0;
    } else {
      _servers.advance(isUnreachable: isTimeout || !wasConnected && !isTokenRefused);
    }
    _retry(cause, continuesRound: continuesRound);
  }

  void _beginOutage(Connection connection) {
    connection.isInOutage = true;
    _startSearch();
    _listener.report(const Reconnecting(_outage));
  }

  void _handleOutcome({required bool isServed}) {
    if (!isServed) return _startSearch();
    if (isConnected) _stopSearch();
  }

  void _startSearch() {
    _search ??= Search(
      (turn, listener) => Connection(
        _dial,
        _servers.alternative(turn),
        _identity,
        _patience,
        _openTimeout,
        listener,
      ),
      _greetAlternative,
    );
  }

  void _endOutage(Connection connection) {
    connection.isInOutage = false;
    _stopSearch();
    _listener.report(Connected(connection.url));
  }

  void _stopSearch() {
    _search?.stop(_outage);
    _search = null;
  }

  void _greetAlternative(Connection alternative) => _greet(alternative, _token, (payload, error) {
    if (error != null) return alternative.close(error);

    alternative.listener = this;
    _connection!.close(_outage);
    _attempt!.cancel();

    _connection = alternative;
    _servers.choose(alternative.url);
    _handleWelcome(alternative, payload);
  });

  bool _isFinal(RollcallException cause) => switch (cause.code) {
    // A token that is refused twice before the first `Welcome` shows a mistake, so the client
    // stops. Later refusals may be temporary.
    ErrorCode.unauthenticated =>
      !_tokens.hasCallback || cause.reason == 'blocked' || _welcome == null && _refusedTokens > 1,
    ErrorCode.closed || ErrorCode.forbidden || ErrorCode.invalidArgument => true,
    _ => false,
  };

  Future<void> _connect() async {
    try {
      _token ??= await _tokens.fetch();
    } on RollcallException catch (error) {
      if (!_isStopped) _retry(error);
      return;
    } finally {
      _tokenDeadline?.cancel();
      _tokenDeadline = null;
    }
    if (_isStopped) return;

    // The timeout grows after repeated timeouts, which suggest a slow line. It is capped, because
    // an attempt that hangs prolongs an outage.
    final growth = 1 << (_timeouts - 1).clamp(0, 3);
    final timeout = _servers.isSpare
        ? _patience.stretch(_spareTimeout, by: growth, limit: 3)
        : _patience.stretch(_openTimeout, by: growth, limit: 6);
    _connection = Connection(_dial, _servers.url, _identity, _patience, timeout, this);
  }

  void _retry(RollcallException cause, {bool continuesRound = false}) {
    // A spare URL (an advertised address that may be private) is normally tried without a pause. If
    // a server has responded with a refusal, the client pauses first, because all servers may
    // refuse it, as when the gateways' log store is down.
    final isRefusal = cause.code != ErrorCode.unreachable && cause.code != ErrorCode.timeout;
    final isImmediate = continuesRound || _servers.isSpare && !isRefusal;
    final pause = isImmediate ? Duration.zero : backoff(_failures++);
    _attempt = Timer(_notBefore + pause, _connect);
    _notBefore = Duration.zero;
    _listener.handleLoss(cause);
  }

  void _greet(Connection connection, String? token, OnResponse onResponse) {
    final hello = jsonEncode({
      'versions': [1],
      'token': ?token,
      'session': ?_welcome?['session'],
      'members': true,
      'heartbeat_ms': ?_heartbeat?.inMilliseconds,
    });
    // `part_bytes` asks the server to split large responses into small WebSocket messages. The
    // client sees only complete messages, so it needs frequent ones to detect that a slow
    // connection is still making progress.
    const envelope = {
      'part_bytes': 4096,
      'upload_progress': true,
      'gateways': true,
      'outages': true,
    };
    connection.request('Hello', _identity.nextId(), hello, onResponse, envelope);
  }

  void _handleWelcome(Connection connection, Json welcome) {
    final isNewSession = welcome['resumed'] != true || !_isSameSession(welcome);
    _accept(connection, welcome);
    _servers.learn(welcome);
    _timeouts = 0;
    // The backoff is reset only once the connection has lasted. Otherwise a server that accepts
    // clients and drops them at once would cause a tight loop.
    _stable = Timer(_stableAfter, () {
      _failures = 0;
      _refusedTokens = 0;
    });

    _listener.report(Connected(_servers.url));
    _listener.handleWelcome(connection, welcome, isNewSession: isNewSession);
  }

  void _handleRenewal(Connection connection, Json welcome, String? token) {
    _token = token;
    if (_isSameSession(welcome)) return _accept(connection, welcome);
    connection.close(const RollcallException(ErrorCode.unreachable, 'the session has expired'));
  }

  bool _isSameSession(Json welcome) =>
      welcome['cluster'] == _welcome?['cluster'] && welcome['session'] == _welcome?['session'];

  void _accept(Connection connection, Json welcome) {
    connection.handleWelcome(Duration(milliseconds: welcome['heartbeat_ms'] as int));
    _welcome = welcome;
    if (welcome.containsKey('max_connections')) connection.onOutcome = _handleOutcome;

    _renewal?.cancel();
    if (welcome['token_expires_in_ms'] case final int leftMs) {
      final dueMs = min(leftMs - min<int>(leftMs ~/ 4, 60000), maxDelay.inMilliseconds);
      _renewalInterval = Duration(milliseconds: dueMs);
      _scheduleRenewal(connection, _renewalInterval, 0);
    }
  }

  /// Schedules the next renewal of the token. If a server could not process the last token, [age]
  /// is that token's age. The same token is then sent again, instead of a new one, until it is old
  /// enough to be renewed itself.
  void _scheduleRenewal(Connection connection, Duration delay, int failures, [Duration? age]) {
    _renewal?.cancel();
    // The minimum delay keeps a callback that returns its cached token from being called in a tight
    // loop.
    _renewal = Timer(delay < _minRenewalDelay ? _minRenewalDelay : delay, () async {
      final isFresh = age != null && age < _renewalInterval;
      final start = _patience.now();
      try {
        await (isFresh ? _sendToken(_token) : renew());
      } on RollcallException catch (error) {
        if (connection != _connection) return;
        _listener.report(RenewalFailed(error));

        final pause = _minRenewalDelay + backoff(failures);
        final nextAge = (isFresh ? age : Duration.zero) + (_patience.now() - start) + pause;
        final isUnprocessed = error.code == ErrorCode.noQuorum;
        _scheduleRenewal(connection, pause, failures + 1, isUnprocessed ? nextAge : null);
      }
    });
  }
}

const _goingAway = RollcallException(ErrorCode.unreachable, 'the server is shutting down');
const _outage = RollcallException(ErrorCode.noQuorum, 'the gateway has lost its store');
const _tokenOverdue = RollcallException(ErrorCode.unauthenticated, 'getToken hangs after wake()');
const _openTimeout = Duration(seconds: 5);
const _spareTimeout = Duration(seconds: 2);
const _stableAfter = Duration(seconds: 5);
const _minRenewalDelay = Duration(seconds: 1);
