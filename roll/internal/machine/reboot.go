package machine

import (
	"errors"
	"os/exec"
	"regexp"

	"tidal/node/api"
	"tidal/node/kit/shelltext"
)

// RebootCommand reboots a machine. RebootError interprets its error.
const RebootCommand = sshAsRoot + "systemctl reboot"

// usesApt is a condition of the shell. Either family of distributions offers the other's package manager as a tool,
// which then manages nothing.
const usesApt = `command -v apt-get >/dev/null && { ! command -v dnf >/dev/null || test -s /var/lib/dpkg/status; }`

// rebootRequiredScript runs on the machine. It answers with the exit codes 10 for yes and 11 for
// no, because sudo and dnf also exit with 1 when they fail.
//
// Debian marks a new kernel in /run/reboot-required only if a package such as unattended-upgrades
// is installed, so the script also looks for a kernel that was installed after the boot.
const rebootRequiredScript = `if ` + usesApt + `; then ` +
	`test -e /run/reboot-required && exit 10; ` +
	`booted=$(TZ=UTC systemctl show --property=UserspaceTimestamp --value) || exit 2; ` +
	`kernels=$(find /boot -maxdepth 1 -name "vmlinu*" -type f -newerct "$booted") || exit 2; ` +
	`test -n "$kernels" && exit 10; exit 11; fi; ` +
	`answer=$(LC_ALL=C dnf needs-restarting -r) && exit 11; ` +
	`case $answer in *"Reboot is required"*) exit 10;; esac; echo "$answer"; exit 2`

// RebootRequiredCommand returns a command that exits with 0 if a machine needs a reboot, and with 1 if it needs
// none. Any other exit code is a failure.
func RebootRequiredCommand() string {
	remoteCommand := "sh -c " + shelltext.QuoteAlways(rebootRequiredScript)
	return sshAsRoot + shelltext.QuoteAlways(remoteCommand) +
		`; case $? in 10) exit 0;; 11) exit 1;; 255) exit 255;; *) exit 2;; esac`
}

// RebootError interprets the error of RebootCommand. If sudo or systemctl refused with exit code
// 1, or if ssh could not log in, the machine was not rebooted, and the result has the code
// api.CodeCheckFailed. A session that breaks off is the usual end of a reboot, so the result is
// then nil.
func RebootError(err error) error {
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
