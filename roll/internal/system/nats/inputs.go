package nats

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/roll/internal/inputs"
	"tidal/roll/pending"
)

// This file describes what a server reads when it starts or reloads.

// loadedConfig is the part of /varz that describes the loaded configuration.
type loadedConfig struct {
	// Digest is empty before NATS 2.11.
	Digest   string    `json:"config_digest"`
	LoadTime time.Time `json:"config_load_time"`

	MaxPayload       int64 `json:"max_payload"`
	MaxConnections   int64 `json:"max_connections"`
	MaxPending       int64 `json:"max_pending"`
	MaxControlLine   int64 `json:"max_control_line"`
	MaxSubscriptions int64 `json:"max_subscriptions"`
	PingMax          int64 `json:"ping_max"`
	JetStream        struct {
		Config struct {
			MaxMemory  int64 `json:"max_memory"`
			MaxStorage int64 `json:"max_storage"`
		} `json:"config"`
	} `json:"jetstream"`
}

// limits returns the running values by their names in a file.
func (l *loadedConfig) limits() map[string]int64 {
	store := l.JetStream.Config
	return map[string]int64{
		"max_payload": l.MaxPayload, "max_connections": l.MaxConnections, "max_pending": l.MaxPending,
		"max_control_line": l.MaxControlLine, "max_subscriptions": l.MaxSubscriptions, "ping_max": l.PingMax,
		"jetstream.max_memory_store": store.MaxMemory, "jetstream.max_mem": store.MaxMemory,
		"jetstream.max_file_store": store.MaxStorage, "jetstream.max_file": store.MaxStorage,
	}
}

// PendingChanges implements system.InputSource.
func (c *cluster) PendingChanges(ctx context.Context, node inputs.Node) pending.Look {
	if _, err := node.Machine.Unit(); err != nil {
		return inputs.Unread(err)
	}

	loaded := readPage[loadedConfig](ctx, c, c.recipe.Node(node.ID), "/varz")
	if loaded.Err != nil {
		return inputs.Unread(loaded.Err)
	}

	return node.LookAtMain(ctx, inputs.Program{Describe: loaded.Value.describe})
}

func (l *loadedConfig) describe(files *inputs.Files) []inputs.Input {
	name := inputs.FlagValue(files.Command, "c", "config")
	if name == "" {
		return nil
	}

	config, paths, err := readConfig(files.Resolve(name), files.Text, files.Process().Variables)
	byPath := map[string]*inputs.Input{}
	for i, path := range paths {
		byPath[path] = &inputs.Input{Path: path, Settings: map[string]string{}, IsRequired: i == 0}
		if err != nil {
			byPath[path].Settings[inputs.Unnamed] = strings.Join(inputs.Lines(files.Text(path)), "\n")
		}
	}

	texts := map[string]string{}
	if err == nil {
		config.walk("", func(setting string, value *configValue) {
			inputs.AddSetting(byPath[value.file].Settings, setting, value.encoded())
			var text string
			if json.Unmarshal([]byte(value.scalar), &text) == nil {
				texts[setting] = text
			}
		})
		l.compare(config, byPath)
	}

	var found []inputs.Input
	for _, path := range paths {
		found = append(found, *byPath[path])
	}
	found = append(found, inputs.TLSFiles(files, texts)...)
	for i := range found {
		found[i].Load = inputs.Load{ID: l.LoadTime.String(), At: l.LoadTime}
		found[i].MayBeLoaded = false // The server tells when it has reloaded.
	}
	return found
}

// walk visits each value that is no map with fields. Its name has dots between the levels.
func (v *configValue) walk(name string, visit func(name string, value *configValue)) {
	if len(v.fields) == 0 && name != "" {
		visit(name, v)
	}
	for _, key := range slices.Sorted(maps.Keys(v.fields)) {
		v.fields[key].walk(strings.TrimPrefix(name+"."+key, "."), visit)
	}
}

// compare tells the inputs what the server says about them.
func (l *loadedConfig) compare(config *configValue, byPath map[string]*inputs.Input) {
	running := l.limits()
	var differing []string
	config.walk("", func(name string, value *configValue) {
		written, err := strconv.ParseInt(value.scalar, 10, 64)
		// The server takes 0 and -1 for a default of its own.
		if limit, isShown := running[name]; isShown && err == nil && written > 0 {
			byPath[value.file].Compare(name, written == limit)
			if written != limit {
				differing = append(differing, name)
			}
		}
	})
	if l.Digest == "" {
		return
	}

	isExplained := l.isLoadedWithout(config, differing)
	for _, input := range byPath {
		input.IsFullyCompared = isExplained
		input.IsSuspect = !isExplained
	}
}

// isLoadedWithout reports whether taking back the edits of some limits gives the loaded digest, which proves that nothing
// else differs. Each limit has either had its running value, or has been missing.
func (l *loadedConfig) isLoadedWithout(config *configValue, edited []string) bool {
	if len(edited) == 0 {
		return config.digest() == l.Digest
	}

	parent := config
	key := edited[0]
	if section, inner, isNested := strings.Cut(key, "."); isNested && config.fields[section] != nil && config.fields[section].fields != nil {
		parent = config.fields[section]
		key = inner
	}
	written, isWritten := parent.fields[key]
	if !isWritten {
		return false
	}
	defer func() { parent.fields[key] = written }()

	parent.fields[key] = &configValue{scalar: strconv.FormatInt(l.limits()[edited[0]], 10)}
	if l.isLoadedWithout(config, edited[1:]) {
		return true
	}
	delete(parent.fields, key)
	return l.isLoadedWithout(config, edited[1:])
}
