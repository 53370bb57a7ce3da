"""A proxy in front of an S3 server, which records the requests and makes some of them fail."""

import http.client
import http.server
import threading
from contextlib import closing, contextmanager
from urllib.parse import urlsplit

SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
DENIED = b"<Error><Code>AccessDenied</Code><Message>Access Denied.</Message></Error>"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        fault = self.server.fault(self.command, self.path)
        if fault in ("throttled", "denied"):
            code, data = (503, SLOW_DOWN) if fault == "throttled" else (403, DENIED)
            return self.answer(code, [("Content-Length", len(data))], data)
        with closing(http.client.HTTPConnection(self.server.origin, timeout=60)) as origin:
            origin.request(self.command, self.path, body, {k: v for k, v in self.headers.items() if k != "Expect"})
            response = origin.getresponse()
            data = response.read()
        self.server.requests.append((self.command, self.path, len(data)))
        headers = [each for each in response.getheaders() if each[0] != "Transfer-Encoding"]
        headers += [] if response.getheader("Content-Length") else [("Content-Length", len(data))]
        if fault != "broken" or data:
            self.answer(response.status, headers, data[: len(data) // 2] if fault == "broken" else data)
        self.close_connection = fault == "broken"

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815

    def answer(self, code, headers, data):
        self.send_response_only(code)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else data)


class Proxy(http.server.ThreadingHTTPServer):
    """`fault(method, path)` returns "throttled", "denied", "broken" or None.

    `requests` has the method, the path and the size of the response of each request that reached the server.
    """

    request_queue_size = 128

    def __init__(self, url):
        super().__init__(("127.0.0.1", 0), Handler)
        self.origin, self.url = urlsplit(url).netloc, f"http://127.0.0.1:{self.server_port}"
        self.fault, self.requests = lambda method, path: None, []

    def handle_error(self, *_):
        pass  # A client may disconnect at any time.


@contextmanager
def store_proxy(url):
    with Proxy(url) as proxy:
        thread = threading.Thread(target=proxy.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
            thread.join()
