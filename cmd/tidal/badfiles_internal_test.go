package main

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"tidal/node/kit/fault"
)

// badFile is a command line that reads FILE, with its expected result for invalid files.
type badFile struct {
	line string
	code fault.Code
	but  map[string]fault.Code // for some; exitOK: such a file is right
}

func badFiles() []badFile {
	const (
		node   = " --tls-ca=certs/bundle.crt --tls-cert=certs/nodes/a/tls.crt --tls-key=certs/nodes/a/tls.key"
		client = "--endpoint=https://127.0.0.1:1 --ca=certs/bundle.crt --cert=certs/clients/admin/tls.crt --key=certs/clients/admin/tls.key"
	)
	instead := func(line, file string) string { return strings.Replace(line, file, "FILE", 1) }
	// It lists them, broken or not.
	judged := map[string]fault.Code{"certs": fault.OK, "empty": fault.OK, "text": fault.OK, "cut": fault.OK, "/proc/self/mem": fault.OK}
	lines := []badFile{
		{line: "config explain --config=FILE", code: fault.Config, but: map[string]fault.Code{"empty": fault.OK}},
		{line: "serve --check --config=FILE", code: fault.Config, but: map[string]fault.Code{"empty": fault.OK}},
		{line: "rows load t FILE", code: fault.Failed, but: map[string]fault.Code{"nowhere": fault.Usage, "text/x": fault.Usage}},
		{line: "backup list FILE", code: fault.Config},
		{line: "backup verify FILE", code: fault.Config},
		{line: "backup restore FILE", code: fault.Config},
		{line: "roll --plan=FILE --yes", code: fault.Config},
		{line: "roll stage --binary=FILE", code: fault.Config, but: map[string]fault.Code{"text": fault.OK, "cut": fault.OK}}, // the nodes say whether it runs
		{line: "roll --dry-run --binary=FILE", code: fault.Config, but: map[string]fault.Code{"text": fault.OK, "cut": fault.OK}},
		{line: "certs sign FILE --dir=certs --node=b", code: fault.Config},
		{line: "certs check FILE", code: fault.Config, but: judged},
		{line: "certs bundle add FILE --dir=certs", code: fault.Config},
		{line: "certs revoke FILE", code: fault.Config},
	}
	for _, file := range []string{"certs/bundle.crt", "certs/nodes/a/tls.crt", "certs/nodes/a/tls.key"} {
		lines = append(lines, badFile{line: instead("serve --check --config=tls.toml"+node, file), code: fault.Config})
	}
	for _, file := range []string{"certs/bundle.crt", "certs/clients/admin/tls.crt", "certs/clients/admin/tls.key"} {
		lines = append(lines, badFile{line: instead("status "+client, file), code: fault.Config})
	}
	return lines
}

// This test gives each command a missing, unreadable, empty, foreign and truncated file,
// and a directory.
func TestCommandsExplainUnusableFiles(t *testing.T) {
	g := newBadInputs(t)
	bad := []string{"nowhere", "certs", "empty", "text", "cut", "text/x"}
	if runtime.GOOS == "linux" {
		bad = append(bad, "/proc/self/mem") // not readable by root either
	}
	for _, b := range badFiles() {
		for _, file := range bad {
			code, ok := b.but[file]
			if ok && code == fault.OK {
				continue
			}
			if !ok {
				code = b.code
			}
			g.refuses(code, file, strings.Fields(strings.ReplaceAll(b.line, "FILE", file))...)
		}
	}
	g.unchanged("files")
	for _, file := range bad {
		if file == "nowhere" || file == "empty" || file == "text/x" {
			continue // it is filled at first use, or there cannot be one
		}
		g.env["TIDAL_CONFIG"] = file
		g.refuses(fault.Config, file, "status")
	}
	g.unchanged("contexts")
}

// Errors in both TOML files name the line and column.
func TestTOMLErrorsNameLineAndColumn(t *testing.T) {
	g := newBadInputs(t)
	for _, f := range []struct {
		good, name, key, near, section string
		with                           func(file string) []string
	}{
		{
			good: "node.toml", name: "x.toml", key: "data = \"data\"", near: "node.data", section: "node",
			with: func(file string) []string { return []string{"config", "explain", "--config", file} },
		},
		{
			good: "contexts.toml", name: "y.toml", key: "current = \"dev\"", near: "current", section: "clusters.dev",
			with: func(file string) []string { g.env["TIDAL_CONFIG"] = file; return []string{"status"} },
		},
	} {
		text, err := os.ReadFile(f.good)
		if err != nil {
			t.Fatal(err)
		}
		key, _, _ := strings.Cut(f.key, " ")
		good, swap := string(text), func(with string) string { return strings.Replace(string(text), f.key, with, 1) }
		for name, c := range map[string]struct{ text, says string }{
			"a typo in a key":      {swap(strings.Replace(f.key, key, key+"x", 1)), "(did you mean " + f.near + "?)"},
			"a key of nothing":     {swap(f.key + "\nfrobnicate = 1"), "unknown key"},
			"a section of nothing": {good + "[frobnicate]\nx = 1\n", "unknown key frobnicate"},
			"a number":             {swap(key + " = 7"), key},
			"a list":               {swap(key + " = [\"x\"]"), key},
			"a table":              {swap(key + " = {x = 1}"), key},
			"a date":               {swap(key + " = 2026-01-01"), key},
			"twice":                {swap(f.key + "\n" + f.key), key},
			"a section twice":      {good + "[" + f.section + "]\n", "is in the file twice"},
			"a string cut off":     {swap(key + " = \"da"), ""},
			"a section cut off":    {good + "[node", ""},
			"a value cut off":      {good + "[x]\ny =", ""},
			"no equals sign":       {swap(key + " \"x\""), ""},
			"not UTF-8":            {swap(key + " = \"\xe9\""), "UTF-8"},
			"UTF-16":               {"\xff\xfe[\x00n\x00]\x00", "unknown key n"},
			"a byte of zero":       {swap(key + " = \"a\x00b\""), ""},
			"a mark in the middle": {swap("\xef\xbb\xbf" + f.key), ""},
			"old ends of lines":    {strings.ReplaceAll(good, "\n", "\r"), ""},
			"JSON":                 {`{"node":{"id":"a"}}`, ""},
			"deep":                 {swap(key + " = " + strings.Repeat("[", 20_000)), ""},
		} {
			if err := os.WriteFile(f.name, []byte(c.text), 0o600); err != nil {
				t.Fatal(err)
			}
			g.tree = g.look()
			t.Run(f.name+" "+name, func(t *testing.T) {
				old := g.t
				g.t = t
				g.refuses(fault.Config, c.says, f.with(f.name)...)
				g.unchanged(name)
				g.t = old
			})
		}
	}
}
