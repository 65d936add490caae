package contexts

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/usertext"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// Contexts is the operator's file: the clusters that this user works with.
type Contexts struct {
	Version  int                       `toml:"version"`
	Current  string                    `toml:"current"`
	Theme    string                    `toml:"theme"` // Release 0.7.0 has stored that of `tidal top` here.
	Clusters map[string]ClusterContext `toml:"clusters"`

	exists bool
}

// ClusterContext holds the endpoints and credentials of one cluster. Paths are relative to the file.
type ClusterContext struct {
	Endpoints []string `toml:"endpoints"`
	CA        string   `toml:"ca"`
	Cert      string   `toml:"cert"`
	Key       string   `toml:"key"`

	ClusterID   string `toml:"cluster_id"`   // the only id that the endpoints may answer with; "": any
	KubeContext string `toml:"kube_context"` // kubectl context for port-forwards to pods and Services

	Roll RollDefaults `toml:"roll"`

	recipe.Settings // only for a generic cluster
}

// ContextsHint is the hint that leads to an example of the operator's file.
const ContextsHint = "`tidal config example --operator` prints an example"

// contextsVersion is the format of the file that this program reads and writes.
const contextsVersion = 1

// ContextsPath returns the path of the operator's file, which need not exist.
func (s Selector) ContextsPath() (string, error) {
	if path, ok := s.Env("TIDAL_CONFIG"); ok && path != "" {
		return path, nil
	}
	home, ok := s.Env("HOME")
	if !ok || home == "" {
		return "", fault.WithHint(fault.WithCode(fault.Config, errors.New("there is no home directory to look for contexts in")),
			"set TIDAL_CONFIG to a file, or use --endpoint")
	}
	return filepath.Join(home, ".config", "tidal", "config.toml"), nil
}

// ReadContexts reads the operator's file. A missing file counts as empty.
func ReadContexts(path string) (Contexts, error) {
	text, err := usertext.ReadFile(path, config.MaxFile)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && strings.TrimSpace(string(text)) == "") {
		return Contexts{Version: contextsVersion, exists: err == nil}, nil
	}
	if err != nil {
		return Contexts{}, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("read the contexts: %w", err)), "TIDAL_CONFIG names another file")
	}
	file, err := ParseContexts(text)
	file.exists = true
	if err != nil {
		return Contexts{}, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s:%w", path, err)), "this is the operator's file: "+ContextsHint)
	}
	for name, c := range file.Clusters {
		for _, p := range []*string{&c.CA, &c.Cert, &c.Key} {
			if strings.HasPrefix(*p, "~/") {
				return Contexts{}, fault.WithCode(fault.Config, fmt.Errorf("%s: cluster %s: %s begins with ~, which only a shell replaces: write the whole path", path, name, *p))
			}
			if *p != "" && !filepath.IsAbs(*p) {
				*p = filepath.Join(filepath.Dir(path), *p)
			}
		}
		file.Clusters[name] = c
	}
	return file, nil
}

// IsContexts reports whether a path has an operator's file rather than a node's configuration. Only
// a regular file can be looked at and then read again.
func IsContexts(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	text, _ := usertext.ReadFile(path, config.MaxFile)
	top := map[string]bool{}
	for _, e := range expressions(string(text)) {
		top[e.path[0]] = true
	}
	section := regexp.MustCompile(`(?m)^\s*\[clusters\.`).Match(text) // the expressions end at a syntax error
	return !top["node"] && !top["cluster"] && (top["version"] || top["current"] || top["theme"] || top["clusters"] || section)
}

// ParseContexts decodes the operator's file. Its errors begin with line and
// column.
func ParseContexts(text []byte) (Contexts, error) {
	var file Contexts
	suggest := func(key []string) string {
		return config.Nearest(key[len(key)-1], contextKeys(reflect.TypeFor[Contexts]()))
	}
	if problems := config.Decode(text, &file, suggest); len(problems) > 0 {
		return file, problems[0]
	}
	if file.Version == 0 {
		return file, fmt.Errorf("1:1: version is missing: begin the file with version = %d", contextsVersion)
	}
	if file.Version != contextsVersion {
		return file, fmt.Errorf("1:1: version is %d: this program knows %d", file.Version, contextsVersion)
	}
	return file, nil
}

// contextKeys returns all TOML keys of a type, including nested keys.
func contextKeys(t reflect.Type) (names []string) {
	for t.Kind() == reflect.Map || t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("toml"), ","); name != "" {
			names = append(names, name)
		}
		names = append(names, contextKeys(f.Type)...)
	}
	return names
}

// kindTidal is the default kind of a cluster.
const kindTidal = "tidal"

// SystemName names the cluster's system for people, such as etcd. Its kind is for programs.
func (c *ClusterContext) SystemName() string {
	if !c.IsGeneric() {
		return kindTidal
	}

	return cmp.Or(c.Profile, "recipe")
}

// IsGeneric reports whether the cluster is one of another system, which a recipe describes.
func (c *ClusterContext) IsGeneric() bool { return c.Kind == clusterview.KindGeneric }

// CheckKind refuses an unknown kind of cluster, and keys of another kind.
func (c *ClusterContext) CheckKind(name, path string) error {
	switch c.Kind {
	case "", kindTidal:
		if keys := c.Keys(); len(keys) > 0 {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: cluster %s has %s, and its kind takes no such keys", path, name, strings.Join(keys, ", "))),
				`add kind = "generic", or take them out`)
		}
		return nil
	case clusterview.KindGeneric:
		reboots := c.Roll.Command == plans.PresetPatch || c.Roll.Command == plans.PresetReboot
		if !reboots && (c.Roll.Driver != "" || c.Roll.Command != "") {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: cluster %s is of kind generic, and roll.driver and roll.command are only for tidal clusters", path, name)),
				"set the restart command with the key restart in [clusters."+name+"]; only patch-ssh and reboot-ssh can replace it")
		}
		if len(c.Endpoints) > 0 {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: cluster %s is of kind generic and has endpoints, which are only for tidal clusters", path, name)), "its nodes are listed as [clusters."+name+".nodes.ID]")
		}
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: cluster %s is of kind %q", path, name, c.Kind)), "use tidal or generic")
}

// RollDefaults holds the defaults for the flags of `tidal roll`, from [clusters.NAME.roll].
type RollDefaults struct {
	Driver             string   `toml:"driver"`
	Command            string   `toml:"command"`
	MaxUnavailable     int      `toml:"max_unavailable"`
	ByZone             bool     `toml:"by_zone"`
	PauseAfter         int      `toml:"pause_after"`
	Settle             string   `toml:"settle"`
	Stall              string   `toml:"stall"`
	MaxRefusals        uint64   `toml:"max_refusals"`
	AllowUnavailable   bool     `toml:"allow_unavailable"`
	Disposable         []string `toml:"disposable"`
	HookBefore         string   `toml:"hook_before"`
	HookAfter          string   `toml:"hook_after"`
	HookUndo           string   `toml:"hook_undo"`
	HookBeforeHandover string   `toml:"hook_before_handover"`
	HookAfterHandover  string   `toml:"hook_after_handover"`
	If                 string   `toml:"if"`
	SharesHosts        []string `toml:"shares_hosts"`
	StopUnchecked      []string `toml:"stop_unchecked"`
}
