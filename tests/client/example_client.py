"""Checks the example client for Python. The arguments are the URLs of a dead peer and of live ones."""

import json
import sys
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from henge_client import Client, HengeError

PEERS = sys.argv[1:]
DEAD = PEERS[0]


class RealPeers(unittest.TestCase):
    def setUp(self):
        self.db = Client(PEERS, timeout=60)

    def test_any_key_round_trips(self):
        for key in [".", "..", "a/b//", "%2F", "a+b c?d#e&f=g", "{käse}🧀", bytes(range(1, 256))]:
            self.db.put(key, None)
            self.assertEqual(self.db.get(key).values, [None])
            self.db.transact([{"key": key, "if_match": self.db.get(key).etag, "json": 1}])
            self.assertEqual(next(self.db.scan(key)), (key, [1]))
            self.db.delete(key)
            self.assertEqual(self.db.get(key).values, [])

    def test_delete_with_a_context_keeps_a_later_write(self):
        self.assertEqual(self.db.update("later", len), 0)
        context = self.db.get("later").context
        self.db.put("later", 1)
        self.db.delete("later", context)
        self.assertEqual(self.db.get("later").values, [1])

    def test_counters_and_sets(self):
        self.db.increment("article", 2, path=["a.b/c", "views"])
        self.db.increment("article", path=["a.b/c", "views"])
        self.db.change_set("article", add=["draft", b"rust"], path=["tags"])
        self.db.change_set("article", remove=["draft"], path=["tags"])
        self.assertEqual(self.db.get("article").values, [{"a.b/c": {"views": 3}, "tags": ["rust"]}])

    def test_scans_follow_pages_and_return_whole_siblings(self):
        for number in range(5):
            self.db.put(f"order:{number}", {"id": number, "total": number})
        context = self.db.get("order:4").context
        for total in [5, 6]:
            self.db.put("order:4", {"id": 4, "total": total}, context)

        found = list(self.db.scan("order:", where=["total>=1", "total!=2"], reverse=True, page_size=1))
        self.assertEqual([key for key, _ in found], ["order:4", "order:3", "order:1"])
        self.assertEqual({(order["id"], order["total"]) for order in found[0][1]}, {(4, 5), (4, 6)})
        self.db.transact([{"key": "order:5", "text": "not a document"}])
        self.assertEqual(len(list(self.db.scan("order:"))), 5)
        self.assertEqual(self.db.delete_prefix("order:"), 6)
        self.assertEqual(list(self.db.scan("order:")), [])

    def test_queries_filter_order_count_and_cut(self):
        self.db.put("ticket:a", {"rank": 3, "status": "open", "tags": ["a&b"]})
        self.db.put("ticket:b", {"rank": 1, "status": "held", "tags": []})
        self.db.put("ticket:c", {"rank": 2, "status": "done", "closed": True})
        for where, expected in [
            (['status in ["open","held"]'], ["ticket:b", "ticket:a"]),
            (['tags has "a&b"', "closed missing"], ["ticket:a"]),
            (["closed exists"], ["ticket:c"]),
            ([], ["ticket:b", "ticket:c", "ticket:a"]),
        ]:
            self.assertEqual([key for key, _ in self.db.scan("ticket:", where=where, order="rank", page_size=1)], expected)
            self.assertEqual(self.db.count("ticket:", where=where), len(expected))

        found = self.db.scan("ticket:", order="rank", reverse=True, fields=["rank", "closed"], page_size=2)
        self.assertEqual([values for _, values in found], [[{"rank": 3}], [{"rank": 2, "closed": True}], [{"rank": 1}]])
        self.assertRaisesRegex(HengeError, "400: condition 1 is invalid", self.db.count, "ticket:", where=["status=open"])
        self.assertRaises(TypeError, list, self.db.scan("ticket:", fields="rank"))

    def test_siblings_are_cut_like_other_documents(self):
        document = {"a.b": {"c": 1, "d": 2}, "": 3, "list": [4, 5], "flat": 6, "other": 7}
        self.db.put("cut:plain", document)
        context = self.db.get("cut:siblings").context
        for other in [8, 9]:
            self.db.put("cut:siblings", {**document, "other": other}, context)

        kept = {"a.b": {"c": 1}, "": 3, "list": [4, 5]}
        found = dict(self.db.scan("cut:", fields=[r"a\.b.c", r"\e", "list.0", "flat.x"]))
        self.assertEqual(found, {"cut:plain": [kept], "cut:siblings": [kept, kept]})

    def test_patches_and_appends_test_fields_and_return_values(self):
        self.db.put("job", {"state": "a&b"})
        self.assertEqual(self.db.append("job", ["log"], [1], when=['state="a&b"']), [[1]])
        self.assertEqual(self.db.patch("job", {"state": "done"}, when=["log exists"]), {"state": "done", "log": [[1]]})
        self.assertRaisesRegex(HengeError, "412", self.db.patch, "job", {}, when=['state="a&b"'])

    def test_a_false_condition_is_definite(self):
        operations = [{"key": "{t}count", "increment": 1}, {"key": "{t}request", "if_absent": True, "json": True}]
        self.assertEqual(self.db.transact(operations)["results"][0]["sum"], 1)
        with self.assertRaises(HengeError) as raised:
            self.db.transact(operations)
        error = raised.exception
        self.assertEqual((error.status, error.problem["operation"], error.outcome_unknown), (412, 1, False))


class Scripted(BaseHTTPRequestHandler):
    """Gives each request the next of the server's `answers`: a status, a body, or "drop" to close the connection."""

    def answer(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.tokens.append(self.headers["Authorization"])
        self.server.targets.append(self.path)
        self.server.keys.append(self.headers["Idempotency-Key"])
        answer = self.server.answers.pop(0)
        if isinstance(answer, dict):
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())
        elif answer != "drop":
            self.send_response_only(answer)
            self.end_headers()

    do_GET = do_PUT = do_PATCH = do_POST = do_DELETE = answer


class Retries(unittest.TestCase):
    def outcome(self, call, answers):
        """The status and `outcome_unknown` of the call's error, if any. It must use up exactly these answers."""
        with ThreadingHTTPServer(("127.0.0.1", 0), Scripted) as server:
            server.answers, server.tokens = list(answers), []
            server.targets = self.targets = []
            server.keys = self.keys = []
            threading.Thread(target=server.serve_forever, args=[0.001]).start()
            url = f"http://127.0.0.1:{server.server_port}"
            try:
                call(Client([DEAD, url, url], token="secret", timeout=60))
            except HengeError as error:
                return error.status, error.outcome_unknown
            finally:
                server.shutdown()
                self.assertEqual(server.tokens, ["Bearer secret"] * len(answers))

    def test_what_could_apply_twice_is_repeated_with_one_key(self):
        keys = set()
        for call in [
            lambda db: db.increment("k"),
            lambda db: db.transact([]),
            lambda db: db.patch("k", {}),
            lambda db: db.append("k", [], 1),
        ]:
            self.assertIsNone(self.outcome(call, ["drop", 204]))
            self.assertEqual(self.keys[0], self.keys[1])
            keys.add(self.keys[0])
            self.assertEqual(self.outcome(call, [503, 503]), (503, False))
            self.assertEqual(self.outcome(call, [504, 503]), (503, True))
            self.assertEqual(self.outcome(call, [502, 412]), (412, False))
        self.assertEqual(len(keys), 4)

    def test_other_writes_are_repeated_and_remember_an_unknown_attempt(self):
        for call in [
            lambda db: db.put("k", 1),
            lambda db: db.delete("k"),
            lambda db: db.change_set("k", add=["a"]),
        ]:
            self.assertIsNone(self.outcome(call, ["drop", 204]))
            self.assertEqual(self.outcome(call, [504, 503]), (503, True))
            self.assertEqual(self.outcome(call, ["drop", 412]), (412, True))
        self.assertEqual(self.outcome(lambda db: db.get("k"), ["drop", 504]), (504, False))

    def test_a_count_goes_on_where_it_ran_out_of_time(self):
        answers = [{"at_least": 2, "next": "/keys?counted=2"}, 503, {"count": 5}]
        self.assertIsNone(self.outcome(lambda db: self.assertEqual(db.count("k"), 5), answers))
        self.assertEqual(self.targets[1:], ["/keys?counted=2"] * 2)

    def test_a_silent_peer_times_out(self):
        # The kernel accepts the connection, and nothing ever reads from it.
        with ThreadingHTTPServer(("127.0.0.1", 0), Scripted) as server, self.assertRaises(HengeError) as raised:
            Client([f"http://127.0.0.1:{server.server_port}"], timeout=0.05).increment("k")
        self.assertIsInstance(raised.exception.__cause__, TimeoutError)


unittest.main(argv=sys.argv[:1])
