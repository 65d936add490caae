package console

import (
	"os"

	"github.com/urfave/cli/v2"
)

// RefuseEmptyStranger makes a backup fail if its context leads to a cluster without tables that may have taken the
// place of the real one. A schedule would count that backup as good, and in time delete the real ones.
func (a *App) RefuseEmptyStranger(backup cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := backup(c); err != nil {
			return err
		}
		path, _ := a.Selector().ContextsPath()
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return nil //nolint:nilerr // there is no context, or its file is a pipe that has been read
		}
		t, err := a.Target(c)
		if err != nil {
			return err
		}
		return t.CheckNotEmpty(c.Context)
	}
}
