"""Watches, mirrors, feeds and buckets."""

from concurrent.futures import ThreadPoolExecutor

from harness import PATIENCE_SECONDS, NodeTest

import kvnode


class Changes(NodeTest):
    def test_watch_continues_after_the_last_change_that_it_has_returned(self) -> None:
        with self.kv.watch("w/", value_bytes_max=10) as changes:
            revision = self.kv.commit(kvnode.Batch().put("w/a", "1").delete("w/b"))
            self.assertEqual(next(changes), kvnode.Change("w/a", revision, 1, b"1", None))
        position = changes.position()
        self.assertEqual(list(changes), [])
        self.assertEqual(
            next(self.kv.watch("w/", after=position)), kvnode.Change("w/b", revision + 1, None, None, None)
        )
        with self.assertRaises(kvnode.Invalid):
            self.kv.watch("w/", after="yesterday")

    def test_close_ends_the_wait_of_another_thread(self) -> None:
        changes = self.kv.watch("quiet/")
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(list, changes)
            self.kv.put("loud", "")
            self.assertIn("@", changes.position())
            changes.close()
            self.assertEqual(waiting.result(PATIENCE_SECONDS), [])

    def test_mirror_returns_the_keys_and_then_their_changes(self) -> None:
        revision = self.kv.put("m/a", "1")
        with self.kv.mirror("m/") as events:
            self.assertEqual(
                [next(events), next(events)], [kvnode.Change("m/a", revision, 1, None, None), kvnode.UpToDate()]
            )
            self.kv.delete("m/a")
            self.assertEqual(next(event for event in events if event != kvnode.UpToDate()), kvnode.Gone("m/a"))

    def test_feed_repeats_only_what_was_not_committed(self) -> None:
        feeds = self.kv.feeds()
        self.assertEqual([feeds.create("search", "f/"), feeds.create("search", "f/")], [True, False])
        self.kv.put("f/a", "1")
        self.kv.delete("f/a")
        with self.kv.feed("search") as feed:
            self.assertEqual(next(feed).kind, "put")
            feed.commit()
            self.assertEqual(next(feed).kind, "delete")
        with self.kv.feed("search") as feed:
            self.assertEqual((next(feed).kind, feed.has_next()), ("delete", False))
            next(self.kv.feed("search"))
            with self.assertRaisesRegex(kvnode.Refused, "another consumer"):
                feed.commit()
        self.assertEqual([(feed.name, feed.prefix) for feed in feeds.list()], [("search", "f/")])
        self.assertEqual([feeds.remove("search"), feeds.remove("search")], [True, False])

    def test_bucket_keeps_versions_within_its_quota(self) -> None:
        shop = self.kv.bucket("shop")
        self.assertEqual([shop.status(), shop.create()], [None, True])
        shop.set_versioning(True)
        self.kv.put("shop/a", "first")
        self.kv.delete("shop/a")
        marker, first = shop.versions("a")
        self.assertEqual((marker.is_delete_marker, first.name, first.info.size), (True, "a", 5))
        self.assertEqual(shop.open_version("a", first.id).read(), b"first")
        with self.assertRaises(FileNotFoundError):
            shop.open_version("a", marker.id)
        shop.remove_version("a", marker.id)
        self.assert_value("shop/a", b"first")
        shop.set_quota(1000)
        with self.assertRaises(kvnode.NoSpace) as caught:
            self.kv.put("shop/a", bytes(2000))
        self.assertEqual((caught.exception.cause, caught.exception.retryable), ("QuotaReached", False))
