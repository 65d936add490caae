package patroni_test

// This file has what depends on Patroni's leader: a logical subscriber, and the archive of the log.

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

// subscriberSlot is the permanent logical slot of the subscriber.
const subscriberSlot = "subscriber"

// dependantsPath returns a path in the folder of the subscriber, the archive and the restores.
func (p *damageablePatroni) dependantsPath(name string) string {
	return filepath.Join(p.Dir, "dependants", name)
}

// prepareArchive makes the folders before the first node starts.
func (p *damageablePatroni) prepareArchive(t *testing.T) {
	t.Helper()

	for _, folder := range []string{p.dependantsPath(""), p.dependantsPath("archive")} {
		if err := errors.Join(os.Mkdir(folder, 0o700), os.Chmod(folder, 0o777)); err != nil {
			t.Fatal(err)
		}
	}
}

func (p *damageablePatroni) archiveCommand() string {
	const format = "test ! -e %s && cp %%p %[2]s/%%f.part && mv %[2]s/%%f.part %[2]s/%%f"
	return fmt.Sprintf(format, p.dependantsPath("archive-is-away"), p.dependantsPath("archive"))
}

// runAsPostgres runs a shell script as the user of the servers, in the folder of the dependants.
func (p *damageablePatroni) runAsPostgres(script string) error {
	ctx, cancel := context.WithTimeout(context.Background(), damaged.RecoveryLimit)
	defer cancel()

	command := exec.CommandContext(ctx, "sh", "-ec", script)
	command.Dir = p.dependantsPath("")
	command.Env = []string{"PATH=" + p.version.postgresPrograms + ":/usr/bin:/bin", "HOME=" + command.Dir, "PGPASSWORD=" + replicationPassword}
	command.SysProcAttr = &syscall.SysProcAttr{Credential: p.All[0].User}

	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", script, err, output)
	}
	return nil
}

// startDependants takes the base backup of all later restores, and starts a subscriber that follows the primary.
func (p *damageablePatroni) startDependants(t *testing.T) {
	t.Helper()

	p.addPermanentSlot(t)

	const takeBackup = "rm -rf base; pg_basebackup -h %s -p %s -U replicator -D base -c fast --no-sync"
	damaged.AwaitServers(t, func() error { return p.runAsPostgres(fmt.Sprintf(takeBackup, p.All[0].Host, p.postgresPort)) })

	initialise := "initdb -N -U postgres -A trust -D subscriber"
	if p.layout.hasPostgresTLS {
		initialise += "; cp ../a/tls.crt subscriber/server.crt; cp ../a/tls.key subscriber/server.key; echo ssl=on >>subscriber/postgresql.conf"
	}
	if err := p.runAsPostgres(initialise); err != nil {
		t.Fatal(err)
	}

	subscriber := &foreign.Service{ID: "subscriber", Host: "127.0.0.1", User: p.All[0].User, Log: filepath.Join(p.Dir, "subscriber.log")}
	p.Launch(t, subscriber, foreign.Tool(t, "env"), "HOME="+p.dependantsPath(""),
		filepath.Join(p.version.postgresPrograms, "postgres"), "-D", p.dependantsPath("subscriber"),
		"-h", subscriber.Host, "-p", p.postgresPort, "-k", "", "-F", "-B", "16MB", "-c", "wal_retrieve_retry_interval=500ms")

	var hosts []string
	for _, node := range p.All {
		hosts = append(hosts, node.Host)
	}
	const subscribe = "create subscription ledger connection 'host=%s port=%s user=postgres dbname=postgres password=%s " +
		"target_session_attrs=read-write connect_timeout=3' publication ledger with (create_slot = false, copy_data = false, slot_name = %s)"

	damaged.AwaitServers(t, func() error { return p.execute(subscriber, patroniTables) })
	damaged.AwaitServers(t, func() error {
		if p.checkCondition(subscriber, "exists (select from pg_subscription)") == nil {
			return nil // An earlier try has only been slow.
		}
		return p.execute(subscriber, fmt.Sprintf(subscribe, strings.Join(hosts, ","), p.postgresPort, superuserPassword, subscriberSlot))
	})
	p.subscriber = subscriber
}

// addPermanentSlot waits for the replicas first. An older slot would need log from before their base backups, and
// Patroni would restart them again and again in order to renew its copies.
func (p *damageablePatroni) addPermanentSlot(t *testing.T) {
	t.Helper()

	for _, replica := range p.All[1:] {
		p.awaitStreaming(t, replica)
	}

	const slots = `{"slots": {"` + subscriberSlot + `": {"type": "logical", "database": "postgres", "plugin": "pgoutput"}}}`
	damaged.AwaitServers(t, func() error {
		_, err := p.callAPI(p.All[0], http.MethodPatch, "/config", slots)
		return err
	})
}

// checkDependantsAreHealthy demands that the subscriber streams, and that each replica has a copy of its slot.
func (p *damageablePatroni) checkDependantsAreHealthy(primary *foreign.Service) error {
	const slotExists = "exists (select from pg_replication_slots where slot_name = '" + subscriberSlot + "'"

	problems := []error{p.checkCondition(primary, slotExists+" and active)")}
	for _, replica := range p.promptReplicas(primary) {
		problems = append(problems, p.checkCondition(replica, slotExists+")"))
	}
	return errors.Join(problems...)
}

// keepNumbersOfAllCopies returns those of the primary's numbers that each prompt replica has too, and also the subscriber
// and a restore from the archive.
func (p *damageablePatroni) keepNumbersOfAllCopies(primary *foreign.Service, numbers []int) ([]int, error) {
	copies := p.promptReplicas(primary)
	if p.subscriber != nil {
		copies = append(copies, p.subscriber)
	}

	for _, holder := range copies {
		var held []int
		var readErr error
		// A copy that lacks numbers at the end of this time has lost them.
		_ = damaged.PollSlowly(damaged.RecoveryLimit, func() error {
			held, readErr = p.numbersOn(holder)
			if readErr == nil && len(commonNumbers(numbers, held)) < len(numbers) {
				return errors.New("it is behind")
			}
			return readErr
		})
		if readErr != nil {
			return nil, readErr
		}
		numbers = commonNumbers(numbers, held)
	}

	// A restore is slow, and only a restart can have harmed the archive.
	starts := 0
	for _, node := range p.All {
		starts += node.Starts()
	}
	if p.subscriber == nil || starts == p.startsAtLastRestore {
		return numbers, nil
	}

	restored, err := p.restoreFromArchive(primary)
	if err != nil {
		return nil, fmt.Errorf("restore from the archive: %w", err)
	}
	if len(commonNumbers(numbers, restored)) == len(numbers) {
		p.startsAtLastRestore = starts
	}
	return commonNumbers(numbers, restored), nil
}

func commonNumbers(first, second []int) []int {
	sorted := slices.Sorted(slices.Values(second))
	return slices.DeleteFunc(slices.Clone(first), func(number int) bool {
		_, isCommon := slices.BinarySearch(sorted, number)
		return !isCommon
	})
}

// restoreFromArchive has the primary archive its log, replays the archive on the base backup, and reads the ledger.
func (p *damageablePatroni) restoreFromArchive(primary *foreign.Service) ([]int, error) {
	var lastFile string
	if err := p.queryValue(primary, "select pg_walfile_name(pg_switch_wal() - 1)", &lastFile); err != nil {
		return nil, err
	}
	err := damaged.PollSlowly(damaged.RecoveryLimit, func() error {
		_, statErr := os.Stat(filepath.Join(p.dependantsPath("archive"), lastFile))
		return statErr
	})
	if err != nil {
		return nil, err
	}

	const restore = `rm -rf restored numbers; cp -a base restored; echo hot_standby=off >restored/postgresql.conf; touch restored/recovery.signal
		echo "copy ledger to '$PWD/numbers'" | postgres --single -F -D restored -c "restore_command=cp $PWD/archive/%f %p" postgres`
	if err = p.runAsPostgres(restore); err != nil {
		return nil, err
	}

	text, err := os.ReadFile(p.dependantsPath("numbers"))
	if err != nil {
		return nil, err
	}

	var numbers []int
	for field := range strings.FieldsSeq(string(text)) {
		number, parseErr := strconv.Atoi(field)
		if parseErr != nil {
			return nil, parseErr
		}
		numbers = append(numbers, number)
	}
	return numbers, nil
}
