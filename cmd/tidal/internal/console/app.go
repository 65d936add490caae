package console

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/roll/contexts"
)

// App is the commands' access to the process: its streams, environment and release.
type App struct {
	Stdin   io.Reader
	Stdout  io.Writer // data
	Stderr  io.Writer // messages
	Env     func(string) (string, bool)
	Version string                     // of this binary
	Levels  func() (api.Levels, error) // feature levels of this binary
	Dial    contexts.DialFunc          // connects to a node; nil: by TCP

	// OwnProgram is the path by which this process starts itself again. It is empty in a test that is not tidal.
	OwnProgram string
	// Arguments are those of the command line.
	Arguments []string

	// PrintsToTerminal is set if the process's stdout is a terminal. A command may wrap Stdout, which would hide that.
	PrintsToTerminal bool

	// Completer may be nil.
	Completer Completer

	// These are the widths to which output is fitted, or 0 for no limit. FitToTerminal sets them.
	stdoutWidth int
	stderrWidth int
}

const variablePrefix = "TIDAL_"

// MisspeltVariables describes the variables of the environment that are unknown, and look meant for tidal.
func (a *App) MisspeltVariables() (out []string) {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		if value, _ := a.Env(name); value != "" && strings.HasPrefix(name, variablePrefix) {
			if hint := variableHint(strings.TrimPrefix(name, variablePrefix)); hint != "" {
				out = append(out, "the variable "+name+" is unknown, and is ignored: "+hint)
			}
		}
	}
	slices.Sort(out)
	return out
}

// variableHint returns advice on a variable's name without the prefix. It returns "" for a known one, and for one that
// is far from all: scripts have their own.
func variableHint(name string) string {
	known := []string{"CONFIG", "CLUSTER"}
	for _, k := range config.Keys() {
		known = append(known, strings.TrimPrefix(k.Env(), variablePrefix))
	}
	// A roll sets the first for its hooks, and Kubernetes the others for each Service whose name begins with tidal.
	if slices.Contains(known, name) || regexp.MustCompile(`^(NODE|ROLL|EPOCH|ADDRESS)$|(^|_)(SERVICE_(HOST|PORT)|PORT$|PORT_\d)`).MatchString(name) {
		return ""
	}
	meant := config.Nearest(strings.ToUpper(name), known)
	if i := slices.IndexFunc(known, func(k string) bool { return strings.HasSuffix(k, "_"+name) }); i >= 0 {
		meant = known[i]
	}
	section, _, _ := strings.Cut(name, "_")
	switch {
	case name == "CONTEXT":
		return "did you mean TIDAL_CLUSTER?"
	case name == "ENDPOINT" || name == "ENDPOINTS":
		return "use --endpoint, or a context"
	case meant != "":
		return "did you mean " + variablePrefix + meant + "?"
	case slices.ContainsFunc(known, func(k string) bool { return strings.HasPrefix(k, section+"_") }):
		return "`tidal serve --help` lists the variables"
	}
	return ""
}
