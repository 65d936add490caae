package binaries

import (
	"context"

	"tidal/node/api"
)

// The node's path is no safe place for the binary that a rollback needs, because other tools write
// there too. For example, configuration management may install the new release before the roll, or
// during the trial. So a node also keeps that binary as a staged one, until it has become
// tidal.previous or the next upload arrives.
//
// A failure to keep it stops nothing: the folder may be read-only on purpose, and a rollback names
// each node that has no way back.

// Check implements node.Program. It finds the running binary even if its file was replaced.
func (t *Trials) Check(ctx context.Context, sum string) (api.Program, error) {
	if running, err := t.running(); err == nil && running == sum {
		_ = t.rescueRunning(running) // Otherwise the check reports that the binary is missing.
	}
	return t.Store.Check(ctx, sum)
}

// Prepare implements node.Program. It also keeps the binary to which a rollback would return.
func (t *Trials) Prepare(sum, checked string) error {
	if err := t.Store.Prepare(sum, checked); err != nil {
		return err
	}

	// The way back from a trial was kept before the trial began.
	if sum != "" && t.current.Load() == nil {
		_ = t.keepWayBack(sum) // The top of this file explains why a failure stops nothing.
		_ = t.keepRunningInstead(sum)
	}
	return nil
}

// keepWayBack stages the binary that the node leaves behind when it changes to the binary next.
func (t *Trials) keepWayBack(next string) error {
	running, err := t.running()
	if err != nil {
		return err
	}
	installed, err := t.hash(t.path)
	if err != nil {
		return err
	}

	switch {
	case next == running && installed == running:
		return nil
	case next == running: // This repair may make a foreign file the previous binary.
		return t.stageFile(t.previous())
	case installed == running:
		return t.stageFile(t.hidden("kept"))
	}

	if path, err := t.find(running); err == nil {
		return t.stageFile(path)
	}
	return t.rescueRunning(running)
}

// stageFile keeps the binary at a path as a staged binary too.
func (t *Trials) stageFile(path string) error {
	sum, err := t.hash(path)
	if err != nil {
		return err
	}
	return t.linkOrCopy(path, t.staged(sum))
}

// rescueRunning stages a copy of the running binary, if no file beside the node's path has it any more.
func (t *Trials) rescueRunning(running string) error {
	if _, err := t.find(running); api.CodeOf(err) != api.CodeNotFound {
		return err
	}
	return t.copyContent(t.ownExecutable(), t.staged(running))
}
