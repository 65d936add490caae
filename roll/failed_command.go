package roll

import (
	"context"
	"fmt"
	"regexp"

	"tidal/node/kit/clip"
	"tidal/roll/remote"
)

// This file deals with a restart command that has failed. Such a command may have restarted its node, and have left out
// a later step, so a new incarnation alone does not show that it has done its job.

// commandFailed handles a restart command that has failed. It normally remembers the failure and
// returns nil, because later views will show whether the node has restarted anyway. They cannot
// show that if the node's old incarnation is unknown, so in that case it pauses the roll.
func (r *Runner) commandFailed(at Node, failed *remote.CommandError) error {
	if at.Incarnation == "" {
		return &TroubleError{
			Node: at.ID,
			Why:  fmt.Sprintf("the command for node %s failed, and its previous incarnation is unknown: %v", at.ID, failed),
			Hint: "fix the command, then `tidal roll resume`, which checks the node again and restarts it",
		}
	}
	r.emit(Event{
		Event: "note",
		Node:  at.ID,
		Note:  "its command failed; checking whether it restarted anyway: " + failed.Exit(),
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.commandErrors[at.ID] = failed
	return nil
}

// unexcusedCommandFailure describes the failure of the command that has restarted a node. It returns "" if there was none,
// or if the node's return proves that the command has done all that it had to.
func (r *Runner) unexcusedCommandFailure(id string, d *nodeData) string {
	r.mu.Lock()
	failed := r.mu.commandErrors[id]
	r.mu.Unlock()

	options := &r.Plan.Options
	isRebootOfPreset := options.Reboots() && !d.Patch.ServiceOnly
	onlyDeletesPod := options.Driver == DriverKubernetes
	// A rollback is urgent, and compares the binary of each node with the one that it wants.
	if failed == nil || isRebootOfPreset || onlyDeletesPod || options.goesBack() || isCutOffByReboot(failed) {
		return ""
	}
	return clip.Fit(failed.Exit(), remote.OutputShown)
}

// isCutOffByReboot recognises an operator's own command, such as `ssh {host} reboot`, that has ended its own connection.
func isCutOffByReboot(failed *remote.CommandError) bool {
	asksForReboot := regexp.MustCompile(`\b(reboot|shutdown|kexec)\b`).MatchString(failed.Command)
	return asksForReboot && remote.ExitCodeOf(failed) == remote.ExitOfSSH
}

// pauseForFailedCommand pauses the roll at a node that is back although its command has failed. It records that a resumed
// roll must run the command again.
func (r *Runner) pauseForFailedCommand(ctx context.Context, id string, d nodeData) error {
	d.RepeatsCommand = true
	if err := r.record(ctx, id, StateSettled, d, "its command has failed"); err != nil {
		return err
	}

	return &TroubleError{
		Node: id,
		Why:  fmt.Sprintf("node %s is back, but its command has failed: %s", id, d.CommandFailure),
		Hint: "mend the cause; `tidal roll resume` then runs the command for this node again",
	}
}
