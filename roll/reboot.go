package roll

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/sshopts"
)

// The commands of the presets that reboot. Keep-alives end ssh if the machine goes down without closing the connection.
const (
	sshAsRoot    = "ssh " + sshopts.Unattended + " -o ServerAliveInterval=10 -o ServerAliveCountMax=3 -- {host} sudo "
	presetReboot = sshAsRoot + "systemctl reboot"
	presetPatch  = patchCommand + " && " + presetReboot
	patchCommand = sshAsRoot + `"sh -ec 'command -v apt-get >/dev/null || exec dnf -y upgrade; ` +
		`export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1; apt-get update -o APT::Update::Error-Mode=any; ` +
		`apt-get -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold --with-new-pkgs upgrade'"`
)

// patchLimit is the least time limit of a patch. It is long because an interrupted package manager needs repair.
const patchLimit = time.Hour

// patch runs the first half of presetPatch. It is apart from the reboot so that the checks are repeated in between.
func (r *Runner) patch(ctx context.Context, n Node) error {
	d, ok := r.Driver.(*Exec)
	if !ok || d.Command != presetPatch {
		return nil
	}
	line, err := expandCommand(patchCommand, n)
	if err != nil {
		return err
	}
	r.emit(Event{Event: "note", Node: n.ID, Note: "its machine is being patched"})
	err = Shell(context.WithoutCancel(ctx), max(d.Limit, patchLimit), line)
	if failed, ok := errors.AsType[*CommandError](err); ok {
		failed.Command = "the patch"
		return notRestarted(n.ID, failed)
	}
	return err
}

// rebootError marks the exit code 1, with which sudo and systemctl refuse, and a login that has failed. A session that
// breaks off is the usual end of a reboot.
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
