package certs

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/standing"
)

// reportWritten prints the files that a command has written, and what the cluster still lacks.
func (a *app) reportWritten(c *cli.Context, report pki.Report) (*standing.Standing, error) {
	standing.RefreshHostFolders(a, report.Dir)

	s, err := a.clusters(c).Compare(c.Context, report.Dir)
	if err != nil {
		return nil, err
	}

	written := s.Assess(report)

	if console.Format(c) == console.FormatJSON {
		a.noteRemarks(report)
		err = a.WriteJSON(written)
	} else {
		err = a.printCertsTable(written.Shown, s.UsageColumn(written.Shown))
		s.NoteClientFiles(written.Shown)
	}

	s.NoteWritten(&written)
	return s, err
}

// printCerts prints the files that a command created, renewed or kept.
func (a *app) printCerts(r pki.Report, format string) error {
	if format == console.FormatJSON {
		a.noteRemarks(r)
		return a.WriteJSON(r)
	}
	return a.printCertsTable(r, nil)
}

func (a *app) noteRemarks(r pki.Report) {
	for _, n := range r.Notes {
		a.Notef("note: %s", n)
	}
}

// printCertsTable prints a row for each file. If inUse is not nil, it has the cells of a last column.
func (a *app) printCertsTable(r pki.Report, inUse []standing.Usage) error {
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
		a.Notef("folder %s: nothing to sign, all %d files are there", r.Dir, len(r.Files))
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
