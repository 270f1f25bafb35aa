// The package's randomness: secrets, and the jitter that keeps clients from acting in step.

import 'dart:convert';
import 'dart:math';

final Random random = Random.secure();

/// A random wait whose limit doubles from 200 ms to 5 s.
Duration backoff(int failures) =>
    Duration(milliseconds: random.nextInt(min(200 << min(failures, 5), 5000)));

/// Each byte gives 4/3 characters from `A-Z a-z 0-9 _ -`. [bytes] is a multiple of 3.
String randomId(int bytes) => base64Url.encode(List.generate(bytes, (_) => random.nextInt(256)));
