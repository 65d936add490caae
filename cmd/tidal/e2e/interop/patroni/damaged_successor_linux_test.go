package patroni_test

// This file has the damages of Patroni that make a successor unequal, or a dependant of the leader unready.

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func damagesAroundPatroniLeader() []damaged.Damage[patroniLayout, *damageablePatroni] {
	return []damaged.Damage[patroniLayout, *damageablePatroni]{
		{Name: "subscriber-stalled", Inflict: (*damageablePatroni).stallSubscriber},
		{Name: "archive-away", Inflict: (*damageablePatroni).takeArchiveAway},
		{Name: "successor-does-not-archive", Inflict: (*damageablePatroni).switchArchivingOffOnReplicas},
		{Name: "successor-refuses-application", Inflict: (*damageablePatroni).lockApplicationOutOfReplicas},
	}
}

// insistOnRoll makes the operator roll the leader, whatever status says.
func (p *damageablePatroni) insistOnRoll() {
	p.setup.Mistakes.ForcingFlags = []string{"--allow-unavailable"}
}

// stallSubscriber holds a lock for which the subscriber waits, as a long migration of its schema does.
func (p *damageablePatroni) stallSubscriber(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()
	p.insistOnRoll()

	lockContext, unlock := context.WithCancel(t.Context())
	connection, err := p.connect(lockContext, p.subscriber)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(lockContext, func() { _ = connection.PgConn().Conn().Close() })

	if _, err = connection.Exec(lockContext, "begin; lock table ledger"); err != nil {
		t.Fatal(err)
	}
	return unlock
}

func (p *damageablePatroni) takeArchiveAway(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()
	p.insistOnRoll()

	// A new file of the log also wakes the archiver, which would otherwise rest for a minute after a failure.
	const finishFile = "select pg_logical_emit_message(true, 'archive', ''); select pg_switch_wal()"
	marker := p.dependantsPath("archive-is-away")
	foreign.WriteFile(t, marker, "", 0o644)
	p.awaitStatement(t, finishFile)

	return func() {
		if err := os.Remove(marker); err != nil {
			t.Fatal(err)
		}
		p.awaitStatement(t, finishFile)
	}
}

func (p *damageablePatroni) switchArchivingOffOnReplicas(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()
	p.insistOnRoll()

	replicas := p.drawReplicas(t, random)
	alterSystem := func(change, wanted string) {
		for _, replica := range replicas {
			damaged.AwaitServers(t, func() error {
				return errors.Join(p.execute(replica, "alter system "+change), p.execute(replica, "select pg_reload_conf()"),
					p.checkCondition(replica, "current_setting('archive_command') "+wanted))
			})
		}
	}

	alterSystem("set archive_command = 'true'", "= 'true'")
	return func() { alterSystem("reset archive_command", "<> 'true'") }
}

func (p *damageablePatroni) lockApplicationOutOfReplicas(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()
	p.insistOnRoll()

	replicas := p.drawReplicas(t, random)
	renameUser := func(from, to string) {
		for _, replica := range replicas {
			path := filepath.Join(p.Dir, replica.ID, "data", "pg_hba.conf")
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}

			// The file exists, so it keeps its owner and its mode.
			if err = os.WriteFile(path, []byte(strings.ReplaceAll(string(text), from, to)), 0o600); err != nil {
				t.Fatal(err)
			}
			p.signalPostgreSQL(replica, syscall.SIGHUP)
		}
	}

	renameUser(applicationUser, "former_user")
	return func() { renameUser("former_user", applicationUser) }
}

// Release 0.7.0 asks only whether a replica has reached the leader's position. So its switchover leaves a hole in the
// archive, or goes to a replica that refuses the application.
func TestControlDetectsUnreadySwitchoverOfPatroniWithRollOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.7.0")
	t.Parallel()

	for _, damageName := range []string{"archive-away", "successor-refuses-application"} {
		t.Run(damageName, func(t *testing.T) {
			t.Parallel()

			hazards := patroniHazards(oldestPatroni(t))
			cluster := hazards.Start(t, patroniLayout{replication: asynchronousReplication, thirdNode: noThirdNode, hasDependants: true})
			judge := damaged.NewJudge(t, cluster, release)
			judge.Operator.RollBinary = release

			drawn := damaged.Case{DamageName: damageName, IsUnderWrites: true}
			err := judge.CheckCase(t, drawn, hazards.BindDamage(t, drawn, cluster))
			if !errors.Is(err, damaged.ErrUnsafeStop) {
				t.Fatalf("the test has not detected an unsafe stop; its result is: %v", err)
			}

			t.Logf("detected: %v", err)
		})
	}
}
