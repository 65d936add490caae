package patroni

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/roll/internal/system"
)

const (
	// defaultLoopWait is Patroni's default for loop_wait, in seconds.
	defaultLoopWait = 10
	// cycleTime allows for the cycle in which a member applies a new configuration. It pauses for a second there.
	cycleTime = 3 * time.Second
)

// sharedMemorySetting has Patroni's limits for a setting. Patroni replaces a value below minimum by byDefault.
type sharedMemorySetting struct{ byDefault, minimum int }

// A standby cannot run with a lower value of these settings than its primary. So Patroni starts it with the
// primary's value, whatever the configuration says.
func sharedMemorySettings() map[string]sharedMemorySetting {
	return map[string]sharedMemorySetting{
		"max_connections":           {byDefault: 100, minimum: 25},
		"max_locks_per_transaction": {byDefault: 64, minimum: 32},
		"max_prepared_transactions": {byDefault: 0, minimum: 0},
		"max_wal_senders":           {byDefault: 10, minimum: 3},
		"max_worker_processes":      {byDefault: 8, minimum: 2},
	}
}

// runningLimitsQuery selects the values of the sharedMemorySettings that are in effect. Any user may run it.
const runningLimitsQuery = `select json_object_agg(name, setting::int) from pg_settings where name in
	('max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders', 'max_worker_processes')`

// Outdated implements system.OutdatedSource.
func (c *cluster) Outdated(ctx context.Context, id string) (why, procedure string, _ error) {
	s := c.observeAround(ctx, c.recipe.Node(id))
	own := s.nodes[0]
	if state := s.stateOf(own); state.Down != nil {
		return "", "", state.Down
	}

	// Without a login on this node, Patroni's flag is all that tidal knows. CheckPendingChange says so in the plan.
	found, err := c.compareParameters(ctx, own)
	if err != nil && !isDenied(err) {
		return "", "", fmt.Errorf("its settings cannot be compared with Patroni's configuration: %w", err)
	}

	switch {
	case len(found.invalid) > 0:
		return found.describeInvalid(), "No roll applies that. To go on, " + remedyForInvalidValue, nil
	case len(found.needRestartInRole) > 0 && own.entry != nil:
		return "Patroni has a pending restart for " + strings.Join(found.needRestartInRole, ", "), procedureForRole(own), nil
	case own.status.Value.HasPendingRestart:
		why = "Patroni has a pending restart"
		if names := slices.Sorted(maps.Keys(own.status.Value.PendingSettings)); len(names) > 0 {
			why += " for " + strings.Join(names, ", ")
		}
	case len(found.awaitRestart) > 0:
		why = strings.Join(found.awaitRestart, "; ")
	case len(found.overridden) > 0:
		return strings.Join(found.overridden, "; "), procedureForOverride, nil
	default:
		return "", "", nil
	}

	leader := s.leader()
	if leader == nil {
		return "", "", errors.New(why + ", but no member leads")
	}
	lowered, raised, err := c.changedLimits(ctx, leader)
	if err != nil {
		return "", "", fmt.Errorf("%s, and the settings of the leader cannot be read: %w", why, err)
	}
	return why, c.procedureFor(lowered, raised, own.status.Value.Patroni.Scope, leader.entry.Name), nil
}

const (
	remedyForInvalidValue = "correct or remove it with `patronictl edit-config`"
	procedureForOverride  = "If that lasts beyond Patroni's loop_wait, no restart helps: use `ALTER SYSTEM RESET` on that node, or " +
		"remove the parameter from its patroni.yml and reload Patroni. If it is meant to differ, name it in the recipe's value " + valueLocalSettings
)

// procedureForRole is for a leader whose role has a value that needs a restart. Each roll would only pass that on to the
// successor.
func procedureForRole(leader *node) string {
	return fmt.Sprintf("No roll can apply a value that only the leader gets and that needs a restart, because each member starts as a replica. "+
		"Give all roles the same value, or restart the leader in place with `patronictl restart %s %s`, during which no client can write",
		leader.status.Value.Patroni.Scope, leader.entry.Name)
}

// CheckPendingChange refuses a configuration that Patroni would not apply as it is written. Patroni drops an invalid
// value, so each restart would put PostgreSQL's default into effect.
func (c *cluster) CheckPendingChange(ctx context.Context, id string) error {
	own := newNode(c.recipe.Node(id))
	own.status = c.readStatus(ctx, own.url)

	found, err := c.compareParameters(ctx, own)
	switch {
	case err != nil:
		return err
	case len(found.invalid) > 0:
		return system.Refuse(found.describeInvalid(), remedyForInvalidValue)
	case len(found.hidden) > 0:
		return fmt.Errorf("PostgreSQL shows %s only to %s", strings.Join(found.hidden, ", "), rightToReadSettings)
	}
	return nil
}

// NoticeTime implements system.OutdatedSource. A member reads the configuration once in each cycle. Its field
// dcs_last_seen does not show that cycle, because a request for /cluster renews the field too.
func (c *cluster) NoticeTime(ctx context.Context, id string) (time.Duration, error) {
	config := readPage[dynamicConfig](ctx, c.queries, newNode(c.recipe.Node(id)).url+"/config")
	if config.Err != nil {
		return 0, config.Err
	}

	loopWait := time.Duration(config.Value.LoopWait.number(defaultLoopWait)) * time.Second
	return loopWait + cycleTime, nil
}

// changedLimits compares the sharedMemorySettings of the configuration with those that the leader runs with.
// It describes each difference, as in "max_connections from 100 to 60".
func (c *cluster) changedLimits(ctx context.Context, leader *node) (lowered, raised []string, _ error) {
	config := readPage[dynamicConfig](ctx, c.queries, leader.url+"/config")
	if config.Err != nil {
		return nil, nil, config.Err
	}
	limits := selectValue[map[string]int](ctx, c.queries, leader.server, runningLimitsQuery)
	if limits.Err != nil {
		return nil, nil, limits.Err
	}
	running := limits.Value

	settings := sharedMemorySettings()
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		configured := config.Value.PostgreSQL.Parameters[name]
		wanted := configured.number(-1)
		if wanted < settings[name].minimum {
			wanted = defaultOfLimit(name, &leader.status.Value, running[name])
		}

		change := fmt.Sprintf("%s from %d to %d", name, running[name], wanted)
		if wanted < running[name] {
			lowered = append(lowered, change)
		}
		if wanted > running[name] {
			raised = append(raised, change)
		}
	}
	return lowered, raised, nil
}

// defaultOfLimit returns the value that Patroni gives one of the sharedMemorySettings if the configuration has no valid one.
func defaultOfLimit(name string, leader *memberStatus, running int) int {
	const firstWithLargerLockTable = 190000
	if name != "max_locks_per_transaction" || leader.ServerVersion < firstWithLargerLockTable {
		return sharedMemorySettings()[name].byDefault
	}

	// There, Patroni 5.0.0 has 64, and its successors have 128. Each of them names the value that it is about to apply.
	pending := leader.PendingSettings[name]
	coming := pending.entries()["new_value"]
	return coming.number(running)
}

// procedureFor follows the section "PostgreSQL parameters that touch shared memory" of Patroni's manual. It
// returns "" if a roll can apply the changes.
func (c *cluster) procedureFor(lowered, raised []string, scope, leader string) string {
	if len(lowered) == 0 {
		return ""
	}

	roll := "`tidal roll --cluster " + c.recipe.Name + " --if outdated`"
	procedure := "No roll can lower " + strings.Join(lowered, " and ") + ", because Patroni starts a replica with the value of its primary. "
	if len(raised) > 0 {
		return procedure + "The primary must restart first for that, but last in order to raise " + strings.Join(raised, " and ") +
			". So take the lower values back with `patronictl edit-config`, run " + roll + ", and lower them afterwards"
	}
	return procedure + fmt.Sprintf("Restart the primary in place with `patronictl restart %s %s`, during which no client can write. "+
		"When the replicas stream again, run %s", scope, leader, roll)
}
