// Calls the application's token callback, which may throw or hang.

import 'dart:async';

import 'errors.dart';

final class Tokens {
  Tokens(this._callback);

  final FutureOr<String> Function()? _callback;
  final Map<Completer<String>, Timer> _waiting = {};

  bool get hasCallback => _callback != null;

  /// Returns null without a callback. Throws only [RollcallException].
  Future<String?> fetch() async {
    final callback = _callback;
    if (callback == null) return null;

    final result = Completer<String>();
    void fail(Object cause) => _take(
      result,
    )?.completeError(RollcallException(ErrorCode.unauthenticated, 'getToken failed: $cause'));

    _waiting[result] = Timer(_timeout, () => fail('no result in ${_timeout.inSeconds} s'));
    unawaited(Future.sync(callback).then((token) => _take(result)?.complete(token), onError: fail));
    return result.future;
  }

  /// Fails the waiting calls, whose timers would keep the program running.
  void abort(RollcallException cause) {
    for (final result in _waiting.keys.toList()) {
      _take(result)?.completeError(cause);
    }
  }

  /// Returns null if the call has its outcome already.
  Completer<String>? _take(Completer<String> result) {
    final timer = _waiting.remove(result)?..cancel();
    return timer == null ? null : result;
  }
}

const _timeout = Duration(seconds: 30);
