// The WebSocket, and the only file that does I/O. Tests replace it.

import 'dart:async';
import 'dart:io';

/// Starts to open a connection. It calls the listener only after it has returned.
typedef Dial = Transport Function(Uri url, TransportListener listener);

abstract interface class Transport {
  void send(String text);

  void close();
}

abstract interface class TransportListener {
  void handleOpen();

  void handleMessage(Object? message);

  void handleClose(int? code, String cause);
}

final class WebSocketTransport implements Transport {
  WebSocketTransport(Uri url, TransportListener listener, HttpClient Function() createClient) {
    scheduleMicrotask(() => _open(url, listener, createClient));
  }

  HttpClient? _http;
  WebSocket? _socket;
  bool _isClosed = false;

  @override
  void send(String text) => _socket?.add(text);

  @override
  void close() {
    _isClosed = true;
    _http?.close(force: true);
    _socket?.close(WebSocketStatus.normalClosure).ignore();
  }

  Future<void> _open(Uri url, TransportListener listener, HttpClient Function() create) async {
    if (_isClosed) return;

    final WebSocket socket;
    try {
      // Only closing its own HTTP client aborts a handshake.
      _http = create();
      socket = await WebSocket.connect('$url', customClient: _http);
    } catch (error) {
      return listener.handleClose(null, 'cannot connect to ${url.host}: ${_describe(error)}');
    }

    _socket = socket;
    socket.listen(
      listener.handleMessage,
      onError: (Object error) => listener.handleClose(null, _describe(error)),
      onDone: () {
        final cause = 'connection closed with ${socket.closeCode} ${socket.closeReason ?? ''}';
        listener.handleClose(socket.closeCode, cause.trim());
      },
    );
    _isClosed ? close() : listener.handleOpen();
  }
}

/// Leaves out the URL, which can contain a password.
String _describe(Object error) => switch (error) {
  WebSocketException(:final httpStatusCode?) => 'the handshake got HTTP status $httpStatusCode',
  HttpException(:final message) => message,
  SocketException(:final osError, :final message) => osError?.message ?? message,
  _ => '$error',
};
