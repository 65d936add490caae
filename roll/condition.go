package roll

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
)

// ConditionRebootRequired is the preset of Options.If that asks a node's machine over ssh whether
// it needs a reboot.
const ConditionRebootRequired = "reboot-required"

// rebootRequiredScript runs on the machine. It answers with the exit codes 10 for yes and 11 for
// no, because sudo and dnf also exit with 1 when they fail.
//
// Debian marks a new kernel in /run/reboot-required only if a package such as unattended-upgrades
// is installed, so the script also looks for a kernel that was installed after the boot.
const rebootRequiredScript = `if command -v apt-get >/dev/null; then ` +
	`test -e /run/reboot-required && exit 10; ` +
	`booted=$(TZ=UTC systemctl show --property=UserspaceTimestamp --value) || exit 2; ` +
	`kernels=$(find /boot -maxdepth 1 -name "vmlinu*" -type f -newerct "$booted") || exit 2; ` +
	`test -n "$kernels" && exit 10; exit 11; fi; ` +
	`answer=$(LC_ALL=C dnf needs-restarting -r) && exit 11; ` +
	`case $answer in *"Reboot is required"*) exit 10;; esac; echo "$answer"; exit 2`

// notNeededNote is the note in the journal for a node that was left running, because the command of
// Options.If exited with 1.
const notNeededNote = "not restarted: the condition does not hold"

// conditionCommand returns the shell command of Options.If.
func (o *Options) conditionCommand() string {
	if o.If != ConditionRebootRequired {
		return o.If
	}
	return sshAsRoot + quoted("sh -c "+quoted(rebootRequiredScript)) +
		`; case $? in 10) exit 0;; 11) exit 1;; 255) exit 255;; *) exit 2;; esac`
}

// needsRestart runs the roll's condition, Options.If, and reports whether it asks for a restart of
// the node. Without a condition, every node needs a restart.
func (r *Runner) needsRestart(ctx context.Context, n Node) (bool, error) {
	if r.Plan.Options.If == "" {
		return true, nil
	}
	err := r.runCondition(ctx, n)
	if err == nil {
		return true, nil
	}
	if ended, ok := errors.AsType[*exec.ExitError](err); ok && ended.ExitCode() == 1 {
		return false, nil
	}
	cause := err.Error()
	if failed, ok := errors.AsType[*CommandError](err); ok {
		cause = failed.Exit()
	}
	return false, &TroubleError{
		Node: n.ID,
		Why:  fmt.Sprintf("the condition gave no answer for node %s: %s", n.ID, journalText(cause, outputShown)),
		Hint: "it must exit with 0 to restart the node, or with 1 to skip it; fix the cause, then `tidal roll resume`. " +
			"To change the condition, `tidal roll abort` and start a new roll",
	}
}

func (r *Runner) runCondition(ctx context.Context, n Node) error {
	options := &r.Plan.Options
	if r.RunForNode != nil {
		return r.RunForNode(ctx, n.ID, options.conditionCommand(), options.Limit())
	}
	line, err := expandCommand(options.conditionCommand(), n)
	if err != nil {
		return err
	}
	return Shell(ctx, options.Limit(), line, "TIDAL_NODE="+n.ID)
}

// leaveRunning records that a node and its companions need no restart, and returns the node's new
// journal entry. If the roll has neither drained the node nor patched its machine, they are all
// done at once. Otherwise they continue as if they had been restarted: they are undrained, and must
// become ready.
func (r *Runner) leaveRunning(ctx context.Context, at Node, companions []*companion) (journalEntry, error) {
	wasTouched := r.patches() || r.drainedEarlier(at.ID) || slices.Contains(r.claimedNodes(), at.ID)
	err := forEachCompanion(companions, func(c *companion) error { return c.runner.recordLeftRunning(ctx, c.node, wasTouched) })
	if err == nil {
		err = r.recordLeftRunning(ctx, at, wasTouched)
	}
	return r.entryOf(at.ID), err
}

func (r *Runner) recordLeftRunning(ctx context.Context, at Node, wasTouched bool) error {
	if !wasTouched {
		return r.record(ctx, at.ID, StateDone, nodeData{LeftRunning: true}, notNeededNote)
	}
	r.stopRenewing(at.ID)
	return r.record(ctx, at.ID, StateStarted, nodeData{After: at.Incarnation, LeftRunning: true}, notNeededNote)
}

// wasSkipped reports whether the node is done without having been drained or restarted, for example
// because the roll's condition did not hold.
func (e journalEntry) wasSkipped() bool {
	return e.state == StateDone && e.data.LeftRunning && e.data.After == ""
}

// leftRunning returns the nodes that were not restarted because the roll's condition did not hold.
func (r *Runner) leftRunning() []string {
	ids := slices.DeleteFunc(r.Plan.Rolled(), func(id string) bool { return !r.entryOf(id).data.LeftRunning })
	return slices.Sorted(slices.Values(ids))
}
