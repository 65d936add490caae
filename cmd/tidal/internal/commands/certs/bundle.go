package certs

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
)

func (a *app) bundleCommand() *cli.Command {
	flags := []cli.Flag{authorityFlag(), console.OutputFlag()}
	return &cli.Command{
		Name:  "bundle",
		Usage: "manage the authorities that nodes and clients trust",
		Subcommands: []*cli.Command{
			{
				Name:      "show",
				Usage:     "list the authorities in the trust bundle, and the certificates that need them",
				UsageText: "tidal certs bundle show [--dir DIR]",
				Flags:     flags,
				Action:    a.inAuthority(a.bundleShow),
			},
			{
				Name:      "add",
				Usage:     "add the authorities in a file to the trust bundle",
				UsageText: "tidal certs bundle add FILE [--dir DIR]",
				Flags:     flags,
				Action:    a.inAuthority(a.bundleAdd),
			},
			{
				Name:      "remove",
				Usage:     "remove an authority from the trust bundle, unless certificates in DIR need it",
				UsageText: "tidal certs bundle remove FINGERPRINT [--dir DIR]",
				Flags:     flags,
				Action:    a.inAuthority(a.bundleRemove),
			},
		},
	}
}

func (a *app) bundleShow(c *cli.Context, dir string) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	roots, err := pki.Bundle(dir, time.Now())
	if err != nil {
		return err
	}
	return a.reportRoots(c, dir, roots)
}

func (a *app) bundleAdd(c *cli.Context, dir string) error {
	args, err := console.Args(c, "FILE")
	if err != nil {
		return err
	}
	roots, err := pki.AddRoots(c.Context, dir, args[0], time.Now())
	if err != nil {
		return err
	}
	return a.reportRoots(c, dir, roots)
}

func (a *app) bundleRemove(c *cli.Context, dir string) error {
	args, err := console.Args(c, "FINGERPRINT")
	if err != nil {
		return err
	}
	roots, err := pki.RemoveRoot(c.Context, dir, args[0], time.Now())
	if err != nil {
		return err
	}
	return a.reportRoots(c, dir, roots)
}

// reportRoots prints the roots in a directory's trust bundle, and a note for each node that trusts
// a different set of roots.
func (a *app) reportRoots(c *cli.Context, dir string, roots []pki.Root) error {
	standing.RefreshHostFolders(a, dir)

	if err := a.printRoots(c, roots); err != nil {
		return err
	}
	s, err := a.clusters(c).Compare(c.Context, dir)
	if err != nil {
		return err
	}
	s.NoteSilence()
	s.NoteBacklog()
	if !s.Answered() {
		a.Notef("note: this is the file %s; nodes and clients trust their own copies of it", authority.BundleFile(dir))
	}
	return nil
}

func (a *app) printRoots(c *cli.Context, roots []pki.Root) error {
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(struct {
			Roots []pki.Root `json:"roots"`
		}{roots})
	}
	rows := make([][]string, 0, len(roots))
	for _, r := range roots {
		rows = append(rows, []string{r.Subject, r.State, r.NotAfter.Format(time.DateOnly), r.Fingerprint[:16], phrase.OrDash(strings.Join(r.Use, ","))})
	}
	return a.WriteTable([]string{"AUTHORITY", "STATE", "EXPIRES", "FINGERPRINT", "NEEDED BY"}, rows)
}
