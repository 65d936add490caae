package certs

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal certs`. The result stores the values of its flags, so it may run only once.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "certs",
		Usage: "create, renew, check and rotate the certificates of a cluster",
		Subcommands: []*cli.Command{
			a.autoCommand(),
			a.tokenCommand(),
			a.enrolCommand(),
			a.enrolledCommand(),
			a.recordingRevocations(a.forgetCommand()),
			a.issuerCommand(),
			a.namesCommand(),
			a.genCommand(),
			a.caCommand(),
			a.issueCommand(),
			a.csrCommand(),
			a.signCommand(),
			a.renewCommand(),
			a.checkCommand(),
			a.confirmCopyCommand(),
			a.bundleCommand(),
			a.exportCommand(),
			a.reloadCommand(),
			a.recordingRevocations(a.revokeCommand()),
			a.revokedCommand(),
			a.rotateCommand(),
		},
	}
}

// dirFlag returns --dir, the directory of certificates.
func dirFlag() cli.Flag {
	return &cli.StringFlag{Name: flagDir, Usage: "`DIR` of the certificates, as created by tidal certs gen"}
}

// authorityFlag returns the --dir flag for commands in which it defaults to the directory of the
// selected context's trust bundle.
func authorityFlag() cli.Flag {
	return &cli.StringFlag{
		Name:        flagDir,
		Usage:       "`DIR` of the authority and the certificates",
		DefaultText: "that of the context's bundle",
	}
}

// inDir wraps an action so that it receives the value of --dir. The command fails if the flag is
// missing.
func inDir(action func(c *cli.Context, dir string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		dir := c.String(flagDir)
		if dir == "" {
			return fault.WithHint(fault.Usagef("%s: --dir is missing", c.Command.HelpName), "name the directory of certificates, as in --dir certs")
		}
		return action(c, dir)
	}
}

// inClusterDir is like inDir, for a command that talks to a cluster. --dir defaults to the
// directory that holds the context's trust bundle, if that directory has an authority.
func (a *app) inClusterDir(action func(c *cli.Context, dir string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.IsSet(flagDir) {
			return inDir(action)(c)
		}
		t, err := a.Target(c)
		if err != nil && c.IsSet("cluster") {
			return err // The cluster is the problem, and --dir would not solve it.
		}
		if err == nil && authority.DirectoryOf(t) != "" {
			return action(c, authority.DirectoryOf(t))
		}
		return inDir(action)(c)
	}
}

// inAuthority is like inDir, for a command that works on an authority's files. --dir defaults to
// the directory of the selected context. In that case a note tells the user which cluster and
// directory were chosen.
func (a *app) inAuthority(action func(c *cli.Context, dir string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		t, err := a.Target(c)
		if err != nil && c.IsSet("cluster") && !c.IsSet(flagDir) {
			return err
		}
		if c.IsSet(flagDir) || err != nil || authority.DirectoryOf(t) == "" {
			return inDir(action)(c)
		}
		a.Notef("cluster %s, with the authority in %s", t, authority.DirectoryOf(t))
		return action(c, authority.DirectoryOf(t))
	}
}

// lifeFlag returns --cert-ttl, for the commands that sign.
func lifeFlag(preset string) cli.Flag {
	return &cli.StringFlag{
		Name:        flagCertTTL,
		Usage:       "lifetime of the new certificates, a `DURATION` such as 90d or 12h",
		DefaultText: preset,
	}
}

// lifeOf returns the value of --cert-ttl, or 0 if it is not set.
func lifeOf(c *cli.Context) (time.Duration, error) {
	text := c.String(flagCertTTL)
	if text == "" {
		return 0, nil
	}
	d, err := duration.Parse(text)
	if err != nil || d <= 0 {
		return 0, console.BadDuration(c, flagCertTTL, "a duration above 0")
	}
	return d, nil
}

func (a *app) noteRemarks(r pki.Report) {
	for _, n := range r.Notes {
		a.Notef("note: %s", n)
	}
}

// printCerts prints the files that a command created, renewed or kept.
func (a *app) printCerts(r pki.Report, format string) error {
	if format == console.FormatJSON {
		a.noteRemarks(r)
		return a.WriteJSON(r)
	}
	return a.printCertsTable(r, nil)
}

// printCertsTable prints a row for each file. If inUse is not nil, it has the cells of a last column.
func (a *app) printCertsTable(r pki.Report, inUse []usage) error {
	a.noteRemarks(r)

	headings := []string{"KIND", "NAME", "STATE", "EXPIRES", "FILE"}
	if inUse != nil {
		headings = append(headings, "IN USE")
	}
	var rows [][]string
	for i, f := range r.Files {
		expires := ""
		if !f.NotAfter.IsZero() {
			expires = f.NotAfter.Format(time.DateOnly)
			if time.Until(f.NotAfter) < 48*time.Hour { // the date alone is too coarse
				expires = f.NotAfter.Format(time.RFC3339)
			}
		}
		row := []string{f.Kind, f.Name, f.State, expires, f.Path}
		if inUse != nil {
			row = append(row, string(inUse[i]))
		}
		rows = append(rows, row)
	}
	if err := a.WriteTable(headings, rows); err != nil {
		return err
	}

	made := r.Made()
	if made == 0 {
		a.Notef("folder %s: nothing to do, all %d files are there", r.Dir, len(r.Files))
	} else {
		a.Notef("folder %s: %s, %d kept", r.Dir, madeText(r), len(r.Files)-made)
	}
	for _, f := range r.Files {
		if f.State == string(pki.StateRevoked) {
			holder := certrules.RenewalName(f.Kind, f.Name)
			a.Notef("note: %s %s is revoked, and was not renewed: `tidal certs renew %s --rekey --dir %s` gives it a new key", f.Kind, f.Name, holder, shelltext.Quote(r.Dir))
		}
	}
	return nil
}

func madeText(r pki.Report) string {
	var parts []string
	for _, state := range []string{"made", "renewed"} {
		n := 0
		for _, f := range r.Files {
			if f.State == state {
				n++
			}
		}
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, state))
		}
	}
	return strings.Join(parts, ", ")
}
