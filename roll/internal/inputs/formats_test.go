package inputs_test

import (
	"maps"
	"strings"
	"testing"

	"tidal/roll/internal/inputs"
)

func TestYAMLIsSplitIntoSettingsInEachStyle(t *testing.T) {
	want := map[string]string{"name": "a", "api.port": "1", "api.tls.file": "/a, b#c", "rules": "1:x,1:y"}
	for _, text := range []string{
		"---\nname: a # who\napi:\n  port: 1\n  # why\n  tls:\n    file: \"/a, b#c\"\nrules: [x, y]\n",
		"name: 'a'\r\napi: {port: 1, # why, not\n  tls: {file: '/a, b#c'}}\r\nrules: [x, y]",
		"name: a\napi:\n  {port: 1,\n   tls: {file: \"/a, b#c\"}, }\nrules: [x, y]",
		`{"name":"a","api":{"port":1,"tls":{"file":"/a, b#c"}},"rules":[x, y]}`,
	} {
		if got := inputs.ParseYAML(text); !maps.Equal(got, want) {
			t.Errorf("%q gives %q", text, got)
		}
	}
}

func TestListsAndTextsOfYAMLGiveNoNames(t *testing.T) {
	got := inputs.ParseYAML("hosts:\n- name: a\n  port: 1\nkey: |\n  secret: text\nlast: 1\n")
	want := map[string]string{"hosts": "21:4:name,1:a,4:port,1:1", "key": "secret: text\n", "last": "1"}
	if !maps.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestDamagedYAMLIsOneUnnamedSetting(t *testing.T) {
	const text = "password: 'a\nb: c\n"
	if got := inputs.ParseYAML(text); !maps.Equal(got, map[string]string{inputs.Unnamed: text}) {
		t.Errorf("got %q", got)
	}
}

// The text is in turn each of the files that this package parses.
func FuzzNamesInFilesArePlainWords(f *testing.F) {
	f.Add("[Service]\nEnvironment=\"A=b c\" D=--e=f\nExecStart=-/bin/sh /x.sh \\\n --a\n")
	f.Add("a: {b: [c, {d: 'e'}], \"f\\\"\": g} # h\n- i\ninclude /etc/db.conf\nA=\"\"\n")
	f.Fuzz(func(t *testing.T, text string) {
		for name := range inputs.ParseYAML(text) {
			if strings.ContainsAny(name, " \n\x1b'\"") {
				t.Errorf("the name %q", name)
			}
		}

		for _, file := range []string{unitFile, variables, config} {
			m := startedMachine(t)
			m.look(t)
			m.write(file, text)
			m.look(t)
		}
	})
}
