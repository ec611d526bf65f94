"""Receives HTTP POST requests, and prints each JSON body on one line, with sorted keys.

    webhook.py ADDRESS PORT
"""

import http.server
import json
import sys


class Taker(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        length = int(self.headers["Content-Length"])
        print(json.dumps(json.loads(self.rfile.read(length)), sort_keys=True), flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


http.server.HTTPServer((sys.argv[1], int(sys.argv[2])), Taker).serve_forever()
