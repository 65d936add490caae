package contexts

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/pki"
)

// Claimant identifies this process in claims and rolls, as USER@HOST[PID].
func Claimant() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	if name := userName(); name != "" {
		host = name + "@" + host
	}
	return fmt.Sprintf("%s[%d]", host, os.Getpid())
}

// userName returns the name of the person who runs the command, or "".
func userName() string {
	if name := os.Getenv("SUDO_USER"); name != "" {
		return name
	}
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return os.Getenv("USER")
}

// DialFunc opens a connection, as net.Dialer.DialContext does.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Target is the cluster that a command talks to.
type Target struct {
	Name  string                           // of the context; "" with --endpoint
	hints *contextHints                    // nil without a context
	notef func(format string, args ...any) // may be nil
	dial  DialFunc                         // may be nil

	// lendingRecipe names the context of another system whose certificates --endpoint uses, because it is the current one.
	lendingRecipe string

	ClusterContext
}

// String returns the name of the target, or else its first endpoint. Another system's cluster also has its nodes.
func (t Target) String() string {
	if t.IsGeneric() {
		return fmt.Sprintf("%s (%s: %s)", t.Name, t.SystemName(), strings.Join(slices.Sorted(maps.Keys(t.Nodes)), ", "))
	}
	if t.Name == "" && len(t.Endpoints) > 0 {
		return t.Endpoints[0]
	}
	return t.Name
}

// Operator identifies this process in rolls: as Claimant, with the name of the target's client certificate.
func (t Target) Operator() string {
	if t.Cert != "" && !t.IsGeneric() {
		if found, err := pki.Survey(t.Cert, time.Now()); err == nil && len(found) > 0 && found[0].Name != "" {
			return Claimant() + " as " + found[0].Name
		}
	}
	return Claimant()
}

// Selector finds the cluster that an operator means, from the environment and the operator's file.
type Selector struct {
	Env   func(name string) (value string, isSet bool)
	Dial  DialFunc // connects to a node; nil: by TCP
	Notes phrase.Notes
}

// Select returns the context with the given name. Without a name, TIDAL_CLUSTER decides, and then the file's current context.
func (s Selector) Select(ctx context.Context, name string) (Target, error) {
	path, err := s.ContextsPath()
	if err != nil {
		return Target{}, err
	}
	file, err := files.Interruptible(ctx, func() (Contexts, error) { return ReadContexts(path) })
	if err != nil {
		return Target{}, err
	}
	if chosen, _ := s.Env("TIDAL_CONFIG"); chosen != "" && !file.exists {
		return Target{}, fault.WithHint(fault.Usagef("no cluster to talk to: TIDAL_CONFIG names %s, and there is no such file", chosen), "`tidal context add` and `tidal dev` make one")
	}
	fromEnv, _ := s.Env("TIDAL_CLUSTER")
	name = cmp.Or(name, fromEnv, file.Current)
	if name == "" && !file.exists {
		return s.TargetAt(ClusterContext{Endpoints: []string{"http://" + config.Default().Node.Listen}}), nil // of `tidal serve --single`
	}
	if name == "" {
		return Target{}, fault.WithHint(fault.Usagef("no cluster to talk to"),
			fmt.Sprintf("`tidal context use NAME` selects a context of %s, `tidal context add` and `tidal dev` make one", path))
	}
	t, err := s.ContextTarget(path, file, name)
	if err != nil {
		return Target{}, err
	}
	return t, t.CheckKind(name, path)
}

// ContextTarget returns the target of a context in the operator's file at path.
func (s Selector) ContextTarget(path string, file Contexts, name string) (Target, error) {
	c, ok := file.Clusters[name]
	if !ok {
		origin := ""
		if fromEnv, _ := s.Env("TIDAL_CLUSTER"); name == fromEnv {
			origin = ", which TIDAL_CLUSTER names"
		}
		hint := knownClusters(name, file)
		if chosen, _ := s.Env("TIDAL_CONFIG"); chosen == path {
			hint += " (TIDAL_CONFIG selects this file; unset it to use your usual one)"
		}
		return Target{}, fault.WithHint(fault.Usagef("%s has no cluster %q%s", path, name, origin), hint)
	}
	hints := &contextHints{path: path + hintsSuffix, name: name, endpoints: c.Endpoints}
	return Target{Name: name, hints: hints, notef: s.Notes.Notef, dial: s.Dial, ClusterContext: c}, nil
}

// DirectTarget returns the target of --endpoint. Its certificates default to those of the
// current context.
func (s Selector) DirectTarget(ctx context.Context, direct ClusterContext) (Target, error) {
	plain := !slices.ContainsFunc(direct.Endpoints, func(e string) bool { return strings.HasPrefix(e, "https:") })
	if plain || direct.CA != "" || direct.Cert != "" || direct.Key != "" {
		return s.TargetAt(direct), nil
	}
	path, err := s.ContextsPath()
	if err != nil {
		return s.TargetAt(direct), nil //nolint:nilerr // without a home there are no contexts
	}
	file, err := files.Interruptible(ctx, func() (Contexts, error) { return ReadContexts(path) })
	if err != nil {
		return Target{}, err
	}

	fromEnv, _ := s.Env("TIDAL_CLUSTER")
	currentName := cmp.Or(fromEnv, file.Current)
	current := file.Clusters[currentName]
	direct.CA = current.CA
	direct.Cert = current.Cert
	direct.Key = current.Key

	target := s.TargetAt(direct)
	if current.IsGeneric() {
		target.lendingRecipe = currentName
	}
	return target, nil
}

func knownClusters(name string, file Contexts) string {
	known := slices.Sorted(maps.Keys(file.Clusters))
	if near := config.Nearest(name, known); near != "" {
		return "did you mean " + near + "?"
	}
	add := "`tidal context add " + name + " --endpoint URL --ca FILE --cert FILE --key FILE` adds a running cluster of tidal, and " +
		"`tidal context add " + name + " --profile SYSTEM --node ID=HOST` one of etcd, NATS, Patroni or Valkey"
	if len(known) == 0 {
		return add + "; `tidal dev` starts a cluster to try"
	}
	return "it has " + strings.ReplaceAll(phrase.FirstFew(known), ";", ",") + "; " + add
}

// Files returns the paths of the target's certificates.
func (t Target) Files() pki.Files {
	return pki.Files{CA: t.CA, Cert: t.Cert, Key: t.Key}
}

// ShortName returns the context's name, or the first endpoint without its scheme.
func (t Target) ShortName() string {
	if t.Name != "" {
		return t.Name
	}
	return strings.TrimPrefix(strings.TrimPrefix(t.Endpoints[0], "https://"), "http://")
}

// TargetAt returns the target of endpoints and files that belong to no context.
func (s Selector) TargetAt(c ClusterContext) Target {
	return Target{notef: s.Notes.Notef, dial: s.Dial, ClusterContext: c}
}
