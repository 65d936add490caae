package patroni_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/sleep"
)

func TestBusyPatroniRaisesNoFalseAlarm(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	const looks = 200
	cluster := newestPatroni(t).start(t, patroniLayout{replication: asynchronousReplication, thirdNode: ordinaryThirdNode, hasDependants: true})
	judge := damaged.NewJudge(t, cluster, rig.Binary(t))
	if err := judge.CheckHealthyClusterIsAccepted(t); err != nil {
		t.Fatal(err)
	}

	stopWriting := cluster.writeAndDeleteInBackground(t)
	defer stopWriting()

	for look := range looks {
		result := judge.Operator.Run(t, rig.Binary(t), "status")
		if result.ExitCode != 0 || strings.Count(result.Stdout, " yes\n") != len(cluster.All) || strings.Contains(result.Stderr, "warning") {
			t.Errorf("look %d: %s", look+1, result)
		}
	}

	const wasBusy = "(select archived_count from pg_stat_archiver) > 5 and (select sum(n_tup_del) from pg_stat_user_tables) > 10000"
	if err := cluster.checkCondition(cluster.awaitPrimary(t), wasBusy); err != nil {
		t.Error(err)
	}
}

// writeAndDeleteInBackground inserts and deletes up to 4,000 rows a second, and often ends a file of the log.
func (p *damageablePatroni) writeAndDeleteInBackground(t *testing.T) (stop func()) {
	t.Helper()

	const (
		pause         = 25 * time.Millisecond
		roundsPerFile = 100
		round         = "insert into orders select %[1]d * 100 + n, repeat('x', 200) from generate_series(0, 99) n; " +
			"delete from orders where id < (%[1]d - 10) * 100"
	)
	ctx, cancel := context.WithCancel(t.Context())
	connection, err := p.connect(ctx, p.awaitPrimary(t))
	if err != nil {
		t.Fatal(err)
	}

	var writer sync.WaitGroup
	writer.Go(func() {
		defer connection.Close(ctx)

		for number := 0; sleep.For(ctx, pause); number++ {
			statements := fmt.Sprintf(round, number)
			if number%roundsPerFile == 0 {
				statements += "; select pg_switch_wal()"
			}
			if _, writeErr := connection.Exec(ctx, statements); writeErr != nil && ctx.Err() == nil {
				t.Errorf("the writer has failed: %v", writeErr)
				return
			}
		}
	})

	return func() {
		cancel()
		writer.Wait()
	}
}
