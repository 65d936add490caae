package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
)

// release is the version of this source tree. It does not come from a git tag, which a checkout may
// lack. goreleaser.yaml repeats it.
const release = "0.9.0-devel"

// The linker may set these, as in -ldflags "-X main.stamped=v0.1.0".
//
//nolint:gochecknoglobals // the linker can set nothing else
var (
	stamped string // the whole version
	commit  string // for a build without Go's own record of it
)

// version returns the stamped version, else that of the source tree.
func version() string {
	if stamped != "" {
		return stamped
	}
	return sourceVersion(release, cmp.Or(commit, recordedCommit()))
}

// sourceVersion adds the commit to a development version, since many builds share that.
func sourceVersion(number, revision string) string {
	if revision == "" || !strings.Contains(number, "-") {
		return "v" + number
	}
	return "v" + number + "+" + revision
}

// recordedCommit returns the commit that `go build` has recorded, as `git describe` prints it, or "".
func recordedCommit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	var hash, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			hash = fmt.Sprintf("%.7s", s.Value)
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "-dirty"
		}
	}
	return hash + dirty
}

func (a *app) versionCommand() *cli.Command {
	return &cli.Command{
		Name:  "version",
		Usage: "print the version of this binary",
		Flags: []cli.Flag{console.OutputFlag()},
		Action: func(c *cli.Context) error {
			if _, err := console.Args(c); err != nil {
				return err
			}
			levels, err := a.Levels()
			if err != nil {
				return err
			}
			v := api.Release{Version: version(), Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH, Levels: levels, Trials: true}
			if console.Format(c) == console.FormatJSON {
				return a.WriteJSON(v)
			}
			runs := "feature " + levels.String()
			if levels == (api.Levels{}) {
				runs = "client commands only"
			}
			_, err = fmt.Fprintf(a.Stdout, "tidal %s (%s, %s/%s; %s)\n", v.Version, v.Go, v.OS, v.Arch, runs)
			return err
		},
	}
}
