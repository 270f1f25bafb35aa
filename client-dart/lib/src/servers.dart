// Chooses the URL of each connection attempt.

import 'random.dart';
import 'wire.dart';

/// The configured URLs, and those that servers advertise.
///
/// If a server responds at a URL that no server advertises, that URL may be a load balancer, and
/// the advertised ones may be private addresses. They are then only *spares*: one is tried briefly
/// after an attempt has failed or a connection has gone silent.
final class Servers {
  Servers(Iterable<String> urls) : _seeds = urls.map(_parseSeed).toList()..shuffle(random) {
    if (_seeds.isEmpty) throw ArgumentError('must have at least one URL', 'servers');
    _urls = List.of(_seeds);
  }

  final List<Uri> _seeds;
  late List<Uri> _urls;
  List<Uri> _spares = [];
  bool _isSpare = false;

  /// The most recently used URL among those that servers advertise. It is remembered because a
  /// server that is leaving the cluster no longer advertises its own URL.
  Uri? _direct;

  /// The URLs that several servers advertise, which must lead to a load balancer.
  Set<Uri> _shared = {};

  /// How many gateways have failed in the current round, in which each is tried once.
  int _tried = 0;

  Uri get url => (_isSpare ? _spares : _urls).first;

  bool get isSpare => _isSpare;

  /// Learns the servers' URLs from a `Welcome` or `MembersChanged` that arrived through [url].
  void learn(Json payload) {
    final current = url;
    final members = <Uri, Object?>{};
    _shared = {};
    for (final member in readList<Json>(payload['members'])..shuffle(random)) {
      final url = _parse(member['url'] as String);
      if (url == null || !_isSafe(url)) continue;
      if (members.containsKey(url)) _shared.add(url);
      members[url] = member['node'];
    }

    if (members.containsKey(current)) _direct = current;
    final known = {..._seeds, if (current == _direct) ...members.keys};

    // The existing order is kept, so that servers which have failed are tried last.
    _urls = {current, ..._urls.where(known.contains)}.toList();
    _isSpare = false;
    _tried = 0;

    // A new server is inserted at a random place, so that it gets its share of the clients that
    // fail over.
    for (final added in known.difference(_urls.toSet())) {
      _urls.insert(1 + random.nextInt(_urls.length), added);
    }

    // Among the spare URLs, those of the connected server go last. A spare is tried after the
    // current URL has failed, and another URL of the same server would probably fail too.
    final spares = members.keys.where((url) => !known.contains(url));
    _spares = {...spares.where((url) => members[url] != payload['node']), ...spares}.toList();
  }

  /// Counts a failed attempt at a gateway, and returns whether others remain untried in this round.
  /// It returns false if the URL may be a load balancer.
  bool continuesRound() {
    if (_direct == null || _shared.contains(_direct) || _shared.contains(url)) return false;

    _tried = (_tried + 1) % _urls.length;
    return _tried > 0;
  }

  /// Moves on after a connection or an attempt has failed.
  void advance({required bool isUnreachable}) {
    final failed = _isSpare ? _spares : _urls;
    failed.add(failed.removeAt(0));
    _isSpare = isUnreachable && !_isSpare && _spares.isNotEmpty;
  }

  /// Picks a URL at which to look for another gateway that can still reach the log store. [turn]
  /// numbers the tries. Every second one uses a configured URL, which may lead to a gateway that no
  /// server has advertised.
  Uri alternative(int turn) {
    final urls = turn.isEven || _urls.length == 1 ? _seeds : _urls.sublist(1);
    return urls[random.nextInt(urls.length)];
  }

  /// Makes [url] the current URL. It is one that [alternative] has picked in the search for a
  /// gateway that can still reach the log store.
  void choose(Uri url) {
    _urls = {url, ..._urls}.toList();
    _isSpare = false;
  }

  /// Whether an advertised URL may be used. A client that was configured only with `wss://` URLs
  /// never sends its token without TLS.
  bool _isSafe(Uri url) => url.isScheme('wss') || _seeds.any((seed) => seed.isScheme('ws'));
}

Uri _parseSeed(String text) {
  if (_parse(text) case final url?) return url;

  // The error must not show a password or a query, which can be secrets. In an invalid URL with "@"
  // it is unclear where the password ends, so nothing of it is shown.
  final shown = text.contains('@') ? 'a URL with "@"' : '"${text.split(RegExp('[?#]')).first}"';
  throw ArgumentError('$shown is not like wss://HOST:PORT/ws', 'servers');
}

Uri? _parse(String text) {
  final url = Uri.tryParse(text);
  if (url == null || url.host.isEmpty) return null;
  return url.isScheme('ws') || url.isScheme('wss') ? url : null;
}
