// Runs the tests in simulated time: `dart test/simulated.dart`.

import 'check.dart';
import 'connections.dart';
import 'subscriptions.dart';
import 'writes.dart';

Future<void> main() => runTests({...connectionTests, ...subscriptionTests, ...writeTests});
