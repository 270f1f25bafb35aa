// Runs the tests in simulated time: `dart test/simulated.dart`.

import 'check.dart';
import 'connections.dart';
import 'slow_lines.dart';
import 'subscriptions.dart';
import 'writes.dart';

Future<void> main() =>
    runTests({...connectionTests, ...slowLineTests, ...subscriptionTests, ...writeTests});
