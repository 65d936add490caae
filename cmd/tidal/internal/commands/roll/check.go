package roll

import (
	"flag"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/roll"
)

// CheckContext checks what a roll reads from a context of the operator's file at path, without
// contacting a node. With fileOnly it reads no certificates.
func CheckContext(sh shell.App, path string, t shell.Target, fileOnly bool) error {
	// The defaults are checked as a roll without flags would.
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	for _, f := range planFlags() {
		if err := f.Apply(flags); err != nil {
			return err
		}
	}
	c := cli.NewContext(nil, flags, nil)
	c.Command = &cli.Command{HelpName: "[clusters." + t.Name + ".roll]"}
	o, err := optionsOf(c, t.Roll)
	if err != nil || t.Kind != roll.KindGeneric {
		return err
	}
	conf, err := readGeneric(t)
	if err != nil {
		return err
	}
	if o.MaxRefusals > 0 && t.Canary == nil {
		return noCanary(t.Name)
	}
	if _, _, err = (&app{sh}).journalPlace(path, t, conf); err != nil || fileOnly {
		return err
	}
	if _, err = probeClient(t); err != nil {
		return fmt.Errorf("cluster %s: %w", t.Name, err)
	}
	return nil
}
