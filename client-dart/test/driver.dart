// The package's driver for the tests of ports. "Testing a port" on the protocol page describes it.

import 'dart:async';
import 'dart:convert';
import 'dart:io';

import '../lib/rollcall.dart';

Future<void> main(List<String> arguments) async {
  final ports = jsonDecode(arguments[1]) as Map<String, Object?>;
  final tokens = <Completer<String>>[];
  final client = Rollcall(
    servers: [arguments[0]],
    getToken: () {
      tokens.add(Completer());
      _report('token', null);
      return tokens.last.future;
    },
    timeout: const Duration(minutes: 5),
    httpClient: () => HttpClient()
      ..findProxy = ((_) => 'DIRECT')
      ..connectionFactory = (url, _, _) =>
          Socket.startConnect(InternetAddress.loopbackIPv4, ports['${url.port}'] as int),
  );
  client.events.listen(_reportConnection);
  final room = client.join('hall', name: arguments.elementAtOrNull(2));
  unawaited(room.then(_follow));

  var reported = Future<void>.value();
  await for (final line in stdin.transform(utf8.decoder).transform(const LineSplitter())) {
    final value = line.substring(line.indexOf(' ') + 1);
    if (line.startsWith('token ')) {
      tokens.removeAt(0).complete(value);
    } else {
      final outcome = _send(room, jsonDecode(value));
      reported = reported.then((_) => outcome).then((it) => _report(it.type, it.value));
    }
  }
  await client.close();
}

Future<({String type, Object? value})> _send(Future<Room> room, Object? data) async {
  try {
    await (await room).send(data);
    return (type: 'sent', value: data);
  } on RollcallException catch (error) {
    return (type: 'failed', value: error.code.name);
  }
}

void _follow(Room room) {
  void reportRoster() => _report('roster', [for (final member in room.members) member.name]);

  reportRoster();
  room.events.listen(
    (event) => switch (event) {
      Message(:final name, :final data) => _report('message', [name, data]),
      Joined() || Left() => reportRoster(),
      Gap(mayLackMessages: true) => _report('gap', null),
      _ => null,
    },
  );
}

void _reportConnection(RollcallEvent event) => switch (event) {
  Reconnecting(:final cause) => _report('reconnecting', cause.message),
  Closed(:final cause) => _report('closed', cause.message),
  _ => null,
};

void _report(String type, Object? value) => print(jsonEncode({'type': type, 'value': value}));
