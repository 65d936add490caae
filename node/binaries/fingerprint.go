package binaries

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Fingerprint implements trial.Process.
func (t *Trials) Fingerprint() (text string, isRunning bool) {
	text = fingerprintOf(t.path) + "; " + fingerprintOf(t.ConfigFile)

	installed, err := os.Stat(t.path)
	if err != nil || t.ownFile == nil {
		return text, false
	}
	isExecutable := unix.Access(t.path, unix.X_OK) == nil
	return text, isExecutable && isUnchanged(t.ownFile, installed)
}

// fingerprintOf describes the state of a file. It uses the time of the inode's last change, because
// tools such as rsync preserve the time of modification.
func fingerprintOf(path string) string {
	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return err.Error()
	}
	return fmt.Sprint(file.Dev, file.Ino, file.Size, file.Mode, file.Ctim)
}
