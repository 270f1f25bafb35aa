// The driver of the example that users have copied from 1.0. "Testing a port"
// on the protocol page describes its arguments and lines.

import 'dart:async';
import 'dart:convert';
import 'dart:io';

import '../../../releases/18f7865b/rollcall.dart';

Future<void> main(List<String> arguments) async {
  HttpOverrides.global = _ThroughProxies(jsonDecode(arguments[1]) as Json);
  final tokens = <Completer<String>>[];
  final room = Room.join(
    urls: [arguments[0]],
    name: 'hall',
    memberName: arguments.elementAtOrNull(2),
    device: 'phone',
    fetchToken: () {
      tokens.add(Completer());
      _report('token', null);
      return tokens.last.future;
    },
    onEvent: _reportEvent,
  );
  final lines = stdin.transform(utf8.decoder).transform(const LineSplitter());
  await for (final line in lines) {
    switch (line.split(' ')) {
      case ['token', final token]:
        tokens.removeAt(0).complete(token);
      case ['send', final data]:
        unawaited(_send(room, jsonDecode(data)));
      default:
        throw ArgumentError('unknown command');
    }
  }
  // The program exits only if this leaves no socket or timer behind.
  await room.close();
}

Future<void> _send(Room room, Object? data) async {
  try {
    await room.send(data);
    _report('sent', data);
  } on RollcallException catch (error) {
    _report('failed', error.code);
  }
}

void _reportEvent(RoomEvent event) => switch (event) {
  Message(:final from, :final data) => _report('message', [from, data]),
  Roster(:final names) => _report('roster', names.toList()..sort()),
  Gap() => _report('gap', null),
  Reconnecting(:final cause) => _report('reconnecting', '$cause'),
  Closed(:final cause) => _report('closed', '$cause'),
};

void _report(String type, Object? value) =>
    print(jsonEncode({'type': type, 'value': value}));

/// Lets the test cut this client's connections, and no others.
class _ThroughProxies extends HttpOverrides {
  _ThroughProxies(this._ports);
  final Json _ports;

  @override
  HttpClient createHttpClient(SecurityContext? context) =>
      super.createHttpClient(context)
        ..findProxy = ((_) => 'DIRECT')
        ..connectionFactory = (url, _, _) => Socket.startConnect(
          InternetAddress.loopbackIPv4,
          _ports['${url.port}'] as int,
        );
}
