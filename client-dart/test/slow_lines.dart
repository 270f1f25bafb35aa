// Deadlines on lines with a long round trip.

import 'check.dart';
import 'world.dart';

/// Accepts the first attempt that waits long enough. A handshake with TLS takes three round trips.
Future<Peer> _connect(World world, int roundTripMs, {int heartbeatMs = 5000}) async {
  for (var attempts = 0; attempts < 5; attempts++) {
    final peer = await world.attempt();
    peer.roundTripMs = roundTripMs;
    for (var trips = 0; trips < 30 && !peer.isClosed; trips++) {
      await world.elapse(roundTripMs ~/ 10);
    }
    if (peer.isClosed) continue;

    final hello = peer.open();
    await world.elapse(roundTripMs);
    await peer.welcome(hello, {'heartbeat_ms': heartbeatMs});
    return peer;
  }
  throw StateError('no attempt waits for the handshake');
}

Future<void> _write(World world, Peer peer) async {
  final call = outcomeOf(world.client.getSequenceNumber());
  await world.elapse(peer.roundTripMs);
  expect(peer.isClosed, false);

  await peer.reply(peer.take('GetSequenceNumber'), 'SequenceNumber', {'first': 1});
  expect(await call, 'ok');
}

/// Checks how long a call waits for a server that has just frozen.
Future<void> _expectFailover(World world, Peer peer, {required int withinMs}) async {
  expect(peer.isClosed, false);
  peer.answersPings = false;
  world.client.getSequenceNumber().ignore();
  await world.elapse(withinMs);
  expect(peer.isClosed, true);
}

final Tests slowLineTests = {
  for (final roundTripMs in [3000, 8000]) ...{
    for (final heartbeatMs in [5000, 25000])
      'a round trip of $roundTripMs ms keeps a connection with a heartbeat of $heartbeatMs ms':
          simulated((world) async {
            final peer = await _connect(world, roundTripMs, heartbeatMs: heartbeatMs);
            await _write(world, peer);
            await world.elapse(60000);
            world.client.wake();
            await world.elapse(60000);
            await _write(world, peer);

            await _expectFailover(world, peer, withinMs: 3 * roundTripMs);
          }),

    'a sudden round trip of $roundTripMs ms costs one connection': simulated((world) async {
      final first = await world.accept();
      first.roundTripMs = roundTripMs;
      await world.elapse(7000);

      final peer = await _connect(world, roundTripMs);
      await _write(world, peer);
      await world.elapse(60000);
      expect([first.isClosed, peer.isClosed], [true, false]);
    }),

    'the first attempt after a loss allows for $roundTripMs ms': simulated((world) async {
      await (await _connect(world, roundTripMs)).drop();
      final attempts = world.peers.length;
      await _connect(world, roundTripMs);
      expect([world.client.isConnected, world.peers.length], [true, attempts + 1]);
    }),
  },

  'a line that slows down gradually keeps its connection': simulated((world) async {
    final peer = await world.accept();
    for (final roundTripMs in [1500, 2500, 4500, 8000]) {
      peer.roundTripMs = roundTripMs;
      await world.elapse(30000);
      await _write(world, peer);
    }
  }),

  'a line that is fast again has short deadlines again': simulated((world) async {
    final peer = await _connect(world, 8000);
    peer.roundTripMs = 0;
    await world.elapse(5000);
    await _expectFailover(world, peer, withinMs: 3000);
  }),

  'a slow cluster is not taken for a slow line': simulated((world) async {
    final peer = await world.attempt();
    final hello = peer.open();
    await world.elapse(4000);
    await peer.welcome(hello);
    await _expectFailover(world, peer, withinMs: 3000);
  }),
};
