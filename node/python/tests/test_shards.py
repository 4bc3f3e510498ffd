"""A store of two groups."""

import os

from harness import Cluster, NodeTest

import kvnode


class Shards(NodeTest):
    def test_uploads_and_watches_follow_a_folder_to_another_group(self) -> None:
        second = self.enterContext(Cluster())
        second.kvadmin("cluster", "status")
        self.cluster.kvadmin("range", "allow", "models/", "--depth", "1", "--enforce")
        self.cluster.kvadmin("group", "add", "2", second.endpoints)
        content = os.urandom(5000)
        upload = self.kv.upload("models/bert/weights", content)
        position = self.kv.watch("models/").position()
        self.cluster.kvadmin("range", "move", "--prefix", "models/bert/", "--to", "2")

        with self.assertRaises(kvnode.Invalid) as caught:
            self.kv.commit(kvnode.Batch().put_upload(upload).put("models/gpt/manifest", ""))
        self.assertEqual(caught.exception.cause, "SpansUnits")
        self.kv.commit(kvnode.Batch().put_upload(upload).put("models/bert/manifest", ""))
        self.assert_value("models/bert/weights", content)
        changes = self.kv.watch("models/", after=position)
        self.assertEqual([next(changes).key, next(changes).key], ["models/bert/weights", "models/bert/manifest"])
