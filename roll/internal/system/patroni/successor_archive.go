package patroni

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"tidal/roll/internal/system"
)

// This file tries the restore_command of a successor. A replica that streams never calls that command, but a promotion
// does, and waits for it without a limit. The former primary has stopped by then, and may hang in the same command.

// restoreLimit is the time in which the command must say that the archive lacks a file. A promotion asks several times.
const restoreLimit = 5 * time.Second

const rightToRunPrograms = "the role pg_execute_server_program"

// restoreTrialQuery has the server run its restore_command as a promotion would, for the history of a timeline that no
// cluster reaches. PostgreSQL stops if that command is killed or exits with a code above 125, and takes any other code for
// a missing file. The command may hold a password, so neither the statement nor the answer has it.
const restoreTrialQuery = `do $trial$
declare
	target constant text := 'pg_wal/RECOVERYHISTORY.tidal';
	command text := replace(current_setting('restore_command'), '%%', chr(1));
begin
	command := replace(replace(replace(command, '%f', '7FFFFFFF.history'), '%p', target), '%r', repeat('0', 24));
	command := replace(replace(command, chr(1), '%'), $$'$$, $$'"'"'$$);
	execute format('copy (select where false) to program %L', format(
		$$timeout -s KILL %s sh -c '%s' </dev/null; code=$?; rm -f %s; [ $code -le 125 ]$$, current_setting('tidal.seconds'), command, target));
exception when external_routine_exception then
	perform set_config('tidal.has_failed', 'yes', true);
end $trial$;
select json_build_object('has_failed', current_setting('tidal.has_failed', true) = 'yes', 'seconds', extract(epoch from clock_timestamp() - now()))`

// restoreTrial is the answer to restoreTrialQuery.
type restoreTrial struct {
	HasFailed bool    `json:"has_failed"`
	Seconds   float64 `json:"seconds"`
}

func (c *cluster) tryRestoreCommand(ctx context.Context, replica *node) system.Reading[restoreTrial] {
	var trial restoreTrial
	query := fmt.Sprintf("set local tidal.seconds = %.0f; %s", restoreLimit.Seconds(), restoreTrialQuery)

	answer, err := c.client.rowWithin(ctx, restoreLimit+c.recipe.Timeout, replica.server, query)
	if err == nil {
		err = json.Unmarshal(answer, &trial)
	}
	return system.Read(trial, err)
}

func judgeRestoreTrial(result *comparison, trial system.Reading[restoreTrial]) {
	switch {
	case trial.Err != nil:
		why := withRight(trial.Err, rightToRunPrograms)
		result.addUnchecked(system.Unchecked{Question: "whether the successor's restore_command ends", Why: why})
	case trial.Value.HasFailed && trial.Value.Seconds >= restoreLimit.Seconds():
		result.add(topicRestoreCommand, fmt.Sprintf("its restore_command does not end within %s, so its promotion would hang", restoreLimit),
			"mend the archive, or the way to it; a replica that streams does not call that command")
	case trial.Value.HasFailed:
		result.add(topicRestoreCommand, "its restore_command crashes or exits with a code above 125, which would stop its PostgreSQL",
			"mend that command; the replica's log of PostgreSQL has its messages")
	}
}
