package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// eachDocumentedCommand is eachCommand without the hidden commands, which the manual does not show.
func eachDocumentedCommand(f func(called string, c *cli.Command)) {
	eachCommand(func(called string, c *cli.Command) {
		if !c.Hidden {
			f(called, c)
		}
	})
}

// commandsToday has the commands and flags of the command reference.
func commandsToday(*testing.T) releasedFacts {
	o := releasedFacts{}
	eachDocumentedCommand(func(called string, c *cli.Command) {
		path := "tidal " + called
		o[path] = []string{"command"}
		for _, f := range c.VisibleFlags() {
			for _, name := range f.Names() {
				o[path+" "+dashed(name)] = []string{flagForm(f)}
			}
		}
	})
	return o
}

func flagForm(f cli.Flag) string {
	if _, is := f.(*cli.BoolFlag); is {
		return "switch"
	}
	if d, ok := f.(cli.DocGenerationSliceFlag); ok && d.IsSliceFlag() {
		return "value that may be repeated"
	}
	return "value"
}

// configurationToday has the keys of a node's file and of the operator's, and the
// variables of the environment that the manual names.
func configurationToday(t *testing.T) releasedFacts {
	t.Helper()
	o := releasedFacts{}
	tomlKeys(o, "node's file ", reflect.TypeFor[config.Config]())
	for _, k := range config.Keys() {
		name := "node's file " + k.Name
		o[name] = append(o[name], "default "+strconv.Quote(k.Value(config.Default())))
		o["environment "+k.Env()] = []string{k.Name}
	}
	tomlKeys(o, "operator's file ", reflect.TypeFor[contexts.Contexts]())
	manual := readDoc(t, "docs/reference/commands.md") + readDoc(t, "docs/reference/configuration.md")
	asked := regexp.MustCompile(`\b(?:env|Env|LookupEnv)\("([A-Z_]+)"\)`)
	ofContexts, err := filepath.Glob("../../roll/contexts/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.Concat(append(commandSources(t), ofContexts)...) {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range asked.FindAllStringSubmatch(string(text), -1) {
			if strings.Contains(manual, m[1]) {
				o["environment "+m[1]] = []string{"read"}
			}
		}
	}
	return o
}

// tomlKeys adds the keys that a file of type of may have.
func tomlKeys(o releasedFacts, under string, of reflect.Type) {
	for f := range of.Fields() {
		if f.Anonymous {
			tomlKeys(o, under, f.Type)
			continue
		}
		if !f.IsExported() {
			continue
		}
		name, _, _ := strings.Cut(under+f.Tag.Get("toml"), ",")
		inner := f.Type
		for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Map {
			if inner.Kind() == reflect.Map {
				name += ".*"
			}
			inner = inner.Elem()
		}
		if inner.Kind() == reflect.Struct {
			tomlKeys(o, name+".", inner)
			continue
		}
		o[name] = []string{tomlForm(inner)}
	}
}

func tomlForm(of reflect.Type) string {
	switch of.Kind() { //nolint:exhaustive // a file has no others
	case reflect.Slice:
		return "list of " + tomlForm(of.Elem())
	case reflect.Interface:
		return "any"
	case reflect.Int, reflect.Int64, reflect.Uint64:
		return "integer"
	}
	return of.Kind().String()
}

func exitCodesToday(*testing.T) releasedFacts {
	o := releasedFacts{}
	for _, m := range fault.Meanings() {
		o["exit code "+strconv.Itoa(int(m.Code))] = []string{m.Meaning}
	}
	return o
}

func errorCodesToday(*testing.T) releasedFacts {
	outcomes := map[api.Outcome]string{api.OutcomeNone: "nothing was done", api.OutcomeDone: "decided", api.OutcomeUnknown: "may have been done"}
	o := releasedFacts{}
	for _, k := range api.Kinds() {
		o["error code "+string(k.Code)] = []string{strconv.Itoa(k.Status), outcomes[k.Outcome]}
	}
	return o
}

// metricsToday reads docs/reference/monitoring.md, which a test of the node compares with the real metrics.
func metricsToday(t *testing.T) releasedFacts {
	t.Helper()
	o := releasedFacts{}
	for _, row := range cells(readDoc(t, "docs/reference/monitoring.md"), "`tidal_\\w+`") {
		if strings.HasPrefix(row[0], "`tidal_archive_") {
			continue // A test of the archiver compares its metrics.
		}

		facts := []string{row[1]}
		for label := range strings.SplitSeq(strings.ReplaceAll(row[2], "`", ""), ", ") {
			if label != "" {
				facts = append(facts, "label "+label)
			}
		}
		o["metric "+strings.Trim(row[0], "`")] = facts
	}
	return o
}

func eventsToday(*testing.T) releasedFacts {
	o := releasedFacts{}
	for _, k := range api.EventKinds() {
		o["event "+string(k)] = []string{map[bool]string{true: "of a node", false: "of the cluster"}[k.OfNode()]}
	}
	return o
}
