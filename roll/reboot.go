package roll

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/sleep"
	"tidal/node/unstable/sshopts"
)

// These are the commands of the presets that reboot. Keep-alives end ssh if the machine goes down
// without closing the connection.
const (
	sshAsRoot     = "ssh " + sshopts.Unattended + " -o ServerAliveInterval=10 -o ServerAliveCountMax=3 -- {host} sudo "
	rebootCommand = sshAsRoot + "systemctl reboot"
	patchCommand  = sshAsRoot + `"sh -ec 'command -v apt-get >/dev/null || exec dnf -y upgrade; ` +
		`export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1; apt-get update -o APT::Update::Error-Mode=any; ` +
		`apt-get -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold --with-new-pkgs upgrade'"`
)

// patchLimit is the minimum timeout for patching a machine. It is long because an interrupted
// package manager needs repair.
const patchLimit = time.Hour

func (r *Runner) patches() bool {
	d, ok := r.Driver.(*Exec)
	return ok && d.isPreset(PresetPatch)
}

// patch upgrades the packages on a node's machine, if the roll uses PresetPatch. The reboot is a
// separate step, so that the checks can be repeated between the two.
func (r *Runner) patch(ctx context.Context, n Node) error {
	d, ok := r.Driver.(*Exec)
	if !ok || !d.isPreset(PresetPatch) {
		return nil
	}
	line, err := expandCommand(patchCommand, n)
	if err != nil {
		return err
	}
	r.emit(Event{Event: "note", Node: n.ID, Note: "its machine is being patched"})
	err = r.runPatch(ctx, n.ID, line, max(d.Limit, patchLimit))
	if failed, ok := errors.AsType[*CommandError](err); ok {
		failed.Command = "the patch"
		return notRestarted(n.ID, failed)
	}
	return err
}

// runPatch runs the command of a patch, and repeats it while the package lists are locked.
//
// apt's daily job locks the lists for a while. `apt-get update` then fails at once, because the
// option DPkg::Lock::Timeout covers only the locks of dpkg. apt exits with 100 for every error, so
// runPatch recognises this case by finding the lock's path in the output. That path is the same in
// every language.
func (r *Runner) runPatch(ctx context.Context, node, line string, limit time.Duration) error {
	const (
		listsLock     = "/var/lib/apt/lists/lock"
		retryInterval = 5 * time.Second
		longestWait   = 10 * time.Minute
	)
	giveUpAt := time.Now().Add(longestWait)
	for {
		err := Shell(context.WithoutCancel(ctx), limit, line)
		failure, hasFailed := errors.AsType[*CommandError](err)
		listsAreLocked := hasFailed && strings.Contains(failure.Output, listsLock)
		if !listsAreLocked || time.Now().After(giveUpAt) {
			return err
		}
		r.emit(Event{Event: "wait", Node: node, Note: "waiting for another process to release apt's package lists"})
		if !sleep.For(ctx, retryInterval) {
			return err
		}
		if stop := r.checkStop(ctx); stop != nil {
			return stop
		}
	}
}

// rebootError interprets the error of a reboot command. If sudo or systemctl refused with exit code
// 1, or if ssh could not log in, the machine was not rebooted, and the result has the code
// api.CodeCheckFailed. A session that breaks off is the usual end of a reboot, so the result is
// then nil.
func rebootError(err error) error {
	ended, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	noLogin := regexp.MustCompile(`ssh: (connect to host|Could not resolve)|Permission denied \(|Host key verification failed|` +
		`kex_exchange_identification|banner exchange|Connection (closed|reset) by \S+ port`)
	if ended.ExitCode() == 1 || noLogin.MatchString(err.Error()) {
		return &api.Error{Code: api.CodeCheckFailed, Message: err.Error()}
	}
	brokenOff := regexp.MustCompile(`closed by remote host|Read from remote host|client_loop: send disconnect|Timeout, server \S+ not responding`)
	if brokenOff.MatchString(err.Error()) {
		return nil
	}
	return err
}
