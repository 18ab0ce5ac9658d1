"""A cluster in the production shape loses its primary's host in a batch job, and needs no operator."""

from lab.backends.distant import round_trip
from lab.features.backups import backup
from lab.shape import ROUND_TRIP, SteadyWriters, shaped_cluster, wait_lag_known


def test_failover_rejoin_and_archive(make_cluster):
    cluster = shaped_cluster(make_cluster)
    old = cluster.settle()
    assert round_trip(old.machine.keeper.pid, cluster.bucket.machine.address) >= ROUND_TRIP
    with SteadyWriters(cluster) as writers:
        epoch = writers.wait_writes().epoch
        with cluster.batch:
            wait_lag_known(old)
            old.lose_power()
            writers.wait_writes(1, above_epoch=epoch, limit=30)
        old.boot_again()
        assert cluster.settle() is not old
        writers.wait_writes()
    cluster.verify(writers)
    assert [str(op) for op in writers.on_one_disk] == []
    cluster.wait_archived()
    backup(cluster, "now")
