"""A receiver of Gitea's webhooks. It withholds its responses at first, so that further deliveries wait in the queue."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Receiver(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.issue_titles: set[str] = set()
        self.may_respond = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.issue_titles.add(event["issue"]["title"])

        self.server.may_respond.wait()
        self.send_response(204)
        self.end_headers()
