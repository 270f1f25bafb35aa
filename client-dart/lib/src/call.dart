// One request, across all of its transmissions.

import 'dart:async';

import 'errors.dart';
import 'wire.dart';

enum Kind {
  ping('Ping'),
  lookup('GetUserAddress'),
  history('GetMessages'),
  subscribe('Subscribe'),
  unsubscribe('Unsubscribe'),
  sequence('GetSequenceNumber'),
  register('ConnectUser'),
  unregister('DisconnectUser'),
  message('SendMessage'),
  transient('SendMessage');

  const Kind(this.type);

  final String type;

  bool get isWrite => isOrdered || this == sequence || this == transient;

  /// Whether calls for one username apply in the order in which they were made.
  bool get isOrdered => this == register || this == unregister || this == message;

  /// Whether a call is dropped instead of being repeated on another connection.
  bool get endsWithConnection => this == unsubscribe || this == transient;
}

enum Owner {
  /// The call ends at its timeout, and counts toward the limit of pending calls.
  application,

  /// The application waits until the timeout, and the client then completes the call by itself.
  both,

  /// The call continues until it has a response.
  client,
}

/// The identity under which the cluster applies a write at most once.
typedef Ticket = ({int id, int session, int serial});

final class Call<T> {
  /// [payload] gives the JSON text for each transmission, which for a write must stay the same.
  /// [_read] and [onEnd] run before the next message of the connection is handled.
  Call(
    this.kind,
    this.payload,
    this._read, {
    this.username,
    this.owner = Owner.application,
    this.onEnd,
  }) {
    if (owner == Owner.client) result.ignore();
  }

  final Kind kind;
  final String Function() payload;
  final T Function(Json response) _read;

  /// The registration that the call changes or needs.
  final String? username;
  final Owner owner;

  /// Runs when the call leaves the queue, which can be later than its [result].
  final void Function(Call<T> call, RollcallException? error)? onEnd;
  final Completer<T> _result = Completer();

  Ticket? ticket;
  Timer? deadline;
  Timer? pause;

  /// The latest temporary refusal, and their number.
  RollcallException? refusal;
  int refusals = 0;
  bool isInFlight = false;

  /// Whether an earlier transmission has no known outcome.
  bool mayBeApplied = false;

  /// Whether the caller has received an error, although the call continues.
  bool isAbandoned = false;

  Future<T> get result => _result.future;

  bool get isUncertain => isInFlight || mayBeApplied;

  void succeed(Json response) {
    final value = _read(response);
    if (!_result.isCompleted) _result.complete(value);
  }

  void fail(RollcallException error) {
    if (_result.isCompleted) return;
    final isUnknown = kind == Kind.message && isUncertain;
    _result.completeError(isUnknown ? _unknown(error) : error);
  }

  void end(RollcallException? error) {
    deadline?.cancel();
    pause?.cancel();
    onEnd?.call(this, error);
  }
}

RollcallException _unknown(RollcallException cause) => RollcallException(
  ErrorCode.outcomeUnknown,
  'the message may have been delivered; ${cause.message}',
  reason: cause.reason,
);
