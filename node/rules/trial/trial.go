package trial

import "time"

// StoppedBySignal is the reason for the end of a trial that says nothing against its binary.
// Commands compare it with what nodes of other releases report, so its words must not change.
const StoppedBySignal = "it was stopped by a signal, as in a reboot, and has not crashed"

// Terms describe one trial. The zero value stands for no trial.
type Terms struct {
	Roll   uint64 `json:"roll"`   // the roll that asked for the trial
	SHA256 string `json:"sha256"` // of the binary on trial
	// Patience is the time without progress after which the binary is killed.
	Patience time.Duration `json:"patience"`
}

// Files describes the binary of a process, and the files from which its next start would run.
type Files interface {
	// RunningBinary returns the SHA-256 of the binary of this process.
	RunningBinary() (string, error)
	// Fingerprint returns a text that changes with the file at the node's path and with the
	// configuration file, without reading them. isRunning is set if the path holds the very file
	// that this process runs, and that file may be executed.
	Fingerprint() (text string, isRunning bool)
}

// Process is the operating system's side of trials. Begin, InstallNow and End must not be called
// concurrently with each other.
type Process interface {
	Files

	// Current returns the terms of the trial that this process runs in.
	Current() Terms
	// Progress tells the trial's guard that the node is not stuck.
	Progress()
	// Begin arranges that the coming restart in place runs a prepared binary on trial.
	Begin(Terms) error
	// InstallNow puts a binary at the node's path, without a restart.
	InstallNow(sha256 string) error
	// End dismisses the guard of the current trial, if there is one, and removes the trial's files.
	End() error
}
