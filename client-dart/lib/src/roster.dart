// The online users of a subscription. It turns changes of devices into events about users.

import 'dart:collection';

import 'events.dart';
import 'values.dart';

final class Roster {
  final SplayTreeMap<String, Member> _members = SplayTreeMap();
  List<Member>? _list;

  List<Member> get members => _list ??= List.unmodifiable(_members.values);

  Member? operator [](String name) => _members[name];

  RollcallEvent setDevice(String name, Device device) =>
      _set(Member(name, [..._otherDevices(name, device.name), device]));

  RollcallEvent? removeDevice(String name, String device, String reason) {
    if (!_members.containsKey(name)) return null;
    final remaining = _otherDevices(name, device);
    return remaining.isEmpty ? _remove(name, reason) : _set(Member(name, remaining));
  }

  /// Adds and updates the users of a snapshot, and returns the differences.
  List<RollcallEvent> addAll(Map<String, Member> snapshot) => [
    for (final member in snapshot.values)
      if (!_isUnchanged(member)) _set(member),
  ];

  /// Removes the users that a snapshot lacks, and returns the differences.
  List<RollcallEvent> retain(Map<String, Member> snapshot) => [
    for (final name in _members.keys.toList())
      if (!snapshot.containsKey(name)) _remove(name, 'expired'),
  ];

  bool _isUnchanged(Member member) {
    final before = _members[member.name];
    if (before == null || before.devices.length != member.devices.length) return false;
    final versions = {for (final device in before.devices) _version(device)};
    return versions.containsAll(member.devices.map(_version));
  }

  /// After a restore, the same revision can stand for other content.
  Object _version(Device device) =>
      (device.name, device.revision, device.ip, device.port, '${device.meta}');

  Iterable<Device> _otherDevices(String name, String device) =>
      _members[name]?.devices.where((other) => other.name != device) ?? const [];

  RollcallEvent _set(Member member) {
    final isNew = !_members.containsKey(member.name);
    _members[member.name] = member;
    _list = null;
    return isNew ? Joined(member) : Updated(member);
  }

  RollcallEvent _remove(String name, String reason) {
    _list = null;
    return Left(_members.remove(name)!, reason);
  }
}
