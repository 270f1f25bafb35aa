// Decides when a welcomed connection has failed. It knows no requests, only their order.

import 'dart:async';
import 'dart:math';

import 'patience.dart';

final class Watchdog {
  /// [_ping] sends a `Ping`, and returns its position among the connection's requests.
  Watchdog(this._patience, this._ping, this._fail);

  final Patience _patience;
  final int Function() _ping;
  final void Function(String cause) _fail;
  Duration? _interval;
  Timer? _heartbeat;
  Timer? _silence;
  Timer? _lateResponse;
  Timer? _missingResponse;

  /// The latest `Ping`, while it is unanswered.
  int? _probe;

  /// The latest answered `Ping`.
  int _answered = 0;

  /// The size of the events since the last progress.
  int _eventBytes = 0;

  /// Pings at this interval, also in a busy room: the server's pings can wait behind a download.
  set interval(Duration interval) {
    if (interval == _interval) return;
    _interval = interval;
    _heartbeat?.cancel();
    _heartbeat = Timer(interval, probe);
  }

  /// Sends a `Ping`. Until its `Pong` arrives, a short silence fails the connection.
  void probe() {
    _heartbeat?.cancel();
    _heartbeat = Timer(_interval!, probe);

    final isWatching = _probe != null;
    _probe = _ping();
    if (!isWatching) _watchSilence();
  }

  /// Tests the connection after a change of the network, to which earlier timeouts do not apply.
  void wake() {
    if (_patience.factor > 1) _probe = null;
    _patience.factor = 1;
    probe();
  }

  /// Any message only postpones the verdict, because it may be older than the failure.
  void handleMessage() {
    if (_probe != null) _watchSilence();
  }

  void handlePong(int position) {
    _answered = max(_answered, position);
    if (position != _probe) return;

    _probe = null;
    _silence?.cancel();
  }

  /// Whether a backlog of events explains why the request at this position has no response.
  bool isBacklog(int eventBytes, int position) {
    _eventBytes += eventBytes;
    return position > _answered && _eventBytes >= _backlogBytes;
  }

  /// Starts or restarts the wait for the oldest request's response.
  void awaitResponse() {
    stopAwaiting();
    _eventBytes = 0;
    _lateResponse = Timer(_patience.stretch(lateAfter), () {
      if (_probe == null) probe();
    });
    _missingResponse = _deadline(_responseTimeout, 'a response is overdue');
  }

  void stopAwaiting() {
    _lateResponse?.cancel();
    _missingResponse?.cancel();
  }

  void stop() {
    stopAwaiting();
    _heartbeat?.cancel();
    _silence?.cancel();
  }

  void _watchSilence() {
    _silence?.cancel();
    _silence = _deadline(probeTimeout, 'the server is silent');
  }

  Timer _deadline(Duration timeout, String cause) =>
      Timer(_patience.stretch(timeout, by: _patience.factor), () {
        _patience.raise();
        _fail(cause);
      });
}

const probeTimeout = Duration(seconds: 2);
const _responseTimeout = Duration(seconds: 5);
const _backlogBytes = 4096;
