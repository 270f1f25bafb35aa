// The immutable results of calls.

import 'events.dart';

/// An online user.
final class Member {
  /// [devices] must not be empty.
  Member(this.name, Iterable<Device> devices) : devices = List.unmodifiable(devices);

  /// The name within a room, and elsewhere the whole username.
  final String name;
  final List<Device> devices;

  /// The metadata of the device that changed last.
  Map<String, Object?> get meta => devices.reduce((a, b) => b.revision > a.revision ? b : a).meta;
}

/// The registration of one of a user's devices.
final class Device {
  const Device(this.name, this.revision, {this.meta = const {}, this.ip, this.port});

  final String name;

  /// The revision of the last change.
  final int revision;
  final Map<String, Object?> meta;
  final String? ip;
  final int? port;
}

/// The result of a lookup, as of [revision].
final class Lookup {
  const Lookup(this.users, this.unknown, this.revision);

  /// The online users by username.
  final Map<String, Member> users;

  /// The offline usernames.
  final List<String> unknown;
  final int revision;
}

/// A page of a room's stored messages, without direct ones.
final class HistoryPage {
  const HistoryPage(this.messages, {required this.hasMore, required this.isTruncated});

  /// Oldest first.
  final List<Message> messages;

  /// Whether another page follows in the direction of reading.
  final bool hasMore;

  /// Whether requested messages were evicted.
  final bool isTruncated;
}
