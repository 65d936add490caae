package main

import (
	"bytes"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/internal/console"
)

// said runs a command line that contacts no cluster, and returns all its output.
func said(t *testing.T, line string, env map[string]string) string {
	t.Helper()
	var out bytes.Buffer
	run(t.Context(), strings.Fields(line), strings.NewReader(""), &out, &out, func(name string) (string, bool) { v, ok := env[name]; return v, ok })
	return out.String()
}

func TestHelpOfMainCommandsEndsWithValidExamples(t *testing.T) {
	root := (&app{}).root()
	for _, c := range root.VisibleCommands() {
		if help := said(t, "tidal "+c.Name+" --help", nil); !strings.Contains(help, "\nEXAMPLES:\n   tidal "+c.Name) {
			t.Errorf("tidal %s has no examples", c.Name)
		}
	}
	for called, lines := range examples() {
		if !strings.Contains(said(t, called+" --help", nil), wrapExample(lines[0])+"\n") {
			t.Errorf("the help of %s lacks its examples", called)
		}
		for _, m := range regexp.MustCompile(`(?m)(?:^|\| )tidal ([^|>\n]*)`).FindAllStringSubmatch(strings.Join(lines, "\n"), -1) {
			checkShown(t, root, "examples of "+called, m[1])
		}
	}
}

func TestHelpOfRollSetsTheFlagsForOtherSystemsApart(t *testing.T) {
	help := said(t, "tidal roll --help", nil)
	before, rest, _ := strings.Cut(help, "\nONLY FOR OTHER SYSTEMS")
	section, _, _ := strings.Cut(rest, "\n\n")

	listedFlags := regexp.MustCompile(`(?m)^   --[a-z-]+`)
	got := strings.Fields(strings.Join(listedFlags.FindAllString(section, -1), " "))
	want := []string{"--allow-data-loss", "--hook-before-handover", "--hook-after-handover"}
	if !slices.Equal(got, want) || strings.Contains(before, "another system hands over") {
		t.Errorf("the flags for other systems are %q, want %q, and only there:\n%s", got, want, help)
	}

	// A group must not outlive a flag that it names.
	known := console.FlagNames(find((&app{}).root().Commands, "roll").Flags)
	for _, group := range flagGroupsOf("tidal roll") {
		for name := range strings.FieldsSeq(group.names) {
			if !slices.Contains(known, name) {
				t.Errorf("the group %s names --%s, which tidal roll lacks", group.title, name)
			}
		}
	}
}

func TestEveryHelpPageFitsEightyColumnsAndLosesNoWord(t *testing.T) {
	oneLine := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	check := func(called string, c *cli.Command) {
		help := said(t, "tidal "+called+" --help", nil)
		for line := range strings.SplitSeq(help, "\n") {
			if utf8.RuneCountInString(line) > 80 || strings.Contains(line, "\t") {
				t.Errorf("this line in the help of tidal %s would wrap:\n%s", called, line)
			}
		}
		texts := []string{c.Usage, c.UsageText, c.Description}
		for _, f := range c.VisibleFlags() {
			entry := flagHelp(f)
			texts = append(texts, entry.name+" "+entry.description)
		}
		for _, text := range texts {
			if !strings.Contains(oneLine(help), oneLine(text)) {
				t.Errorf("the help of tidal %s lacks %q", called, text)
			}
		}
	}
	check("", rootCommand((&app{}).root()))
	eachCommand(check)
}

func TestWrappedExamplesMeanTheSameToAShell(t *testing.T) {
	rig.Need(t, "bash")
	// bash prints a function as it has parsed it, and runs none of its commands.
	parsed := func(command string) string {
		script := "example() {\n" + command + "\n}; declare -f example"
		out, err := exec.CommandContext(t.Context(), "bash", "-c", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		return string(out)
	}
	commands := []string{`tidal rows put books moby-dick 'Call me Ishmael. Some years ago,  never mind how long' "precisely, having little or no money"`}
	for _, ofCommand := range examples() {
		commands = append(commands, ofCommand...)
	}
	for _, command := range commands {
		wrapped := wrapExample(command)
		if strings.TrimSpace(wrapped) != command && parsed(wrapped) != parsed(command) {
			t.Errorf("wrapping has changed the command %s:\n%s", command, wrapped)
		}
	}
}

func TestExamplesOfAGroupBeginWithItsMostCommonCommand(t *testing.T) {
	eachCommand(func(name string, c *cli.Command) {
		called := "tidal " + name
		if examples()[called] != nil || len(helpExamples(called, c)) < 2 {
			return
		}
		common := commonCommands()[called]
		if len(common) == 0 {
			t.Errorf("commonCommands lacks the group %s", called)
		}
		for i, command := range common {
			if example := helpExamples(called, c)[i]; !strings.HasPrefix(example, called+" "+command) {
				t.Errorf("example %d of %s is %q, want one of %s", i+1, called, example, command)
			}
		}
	})
}

func TestConnectionFlagsComeLast(t *testing.T) {
	last := console.FlagNames(console.ConnectFlags())
	eachCommand(func(called string, c *cli.Command) {
		names := console.FlagNames(c.Flags)
		if slices.Contains(names, "endpoint") && slices.Contains(names, "cluster") && !slices.Equal(names[len(names)-len(last):], last) {
			t.Errorf("tidal %s: %v", called, names)
		}
	})
}

func TestCommonGuessesLeadToTheCommand(t *testing.T) {
	for line, want := range map[string]string{
		"get k": "rows get", "put k v": "rows put", "ls": "tables list", "rm k": "rows remove", "del k": "rows remove",
		"tables delete t": "tables remove", "tables ls": "tables list", "rows rm t k": "rows remove", "member list": "node list",
		"member add d": "tidal node add", "cluster status": "`tidal status`", "health": "tidal check",
		"upgrade": "roll --binary", "audit": "tidal events", "roll --check": "roll --dry-run", "certs list": "certs check",
		"drain c": "node drain", "restore f": "backup restore", "contexts": "tidal context", "context rm x": "context remove",
		"status --context x": "--cluster?", "rows put t n -5": "-- -5", "roll --context prod": "--cluster?", "roll --clustr prod": "--cluster?",
		"roll --yes resum": "roll resume", "status --config f": "TIDAL_CONFIG", "certs gen prod": "--cluster NAME", "patroni": "--profile",
	} {
		if _, hint, _ := strings.Cut(said(t, "tidal "+line, nil), "\nhint: "); !strings.Contains(hint, want) {
			t.Errorf("tidal %s: the hint is %q, want %q", line, hint, want)
		}
	}
}

func TestFixedChoicesAreCompleted(t *testing.T) {
	for line, want := range map[string]string{
		"roll --driver k": "kubernetes\n", "cluster balance o": "on\noff\n", "roll --command p": "patch-ssh\n",
		"roll --if r": "reboot-required\n", "top --sort ow": "owner\n", "certs revoke --endpoint http://127.0.0.1:1 C": "",
	} {
		if got := said(t, "tidal __complete -- "+line, nil); got != want {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
}

// The clients have the column requests. The tables, which top sorts, have reads, replicas and revision instead.
func TestSortOfClientsIsCompletedWithTheColumnsOfClients(t *testing.T) {
	got := said(t, "tidal __complete -- clients --sort re", nil)

	const want = "requests\nrefused\n"
	if got != want {
		t.Errorf("the completions are %q, want %q", got, want)
	}
}

func TestMisspeltVariableGetsAWarning(t *testing.T) {
	for name, want := range map[string]string{
		"TIDAL_NODE_LSTEN": "TIDAL_NODE_LISTEN?", "TIDAL_CLUSTR": "TIDAL_CLUSTER?", "TIDAL_DATA": "TIDAL_NODE_DATA?", "TIDAL_DISK_QUOTA": "serve --help",
		"TIDAL_NODE_LISTEN": "", "TIDAL_NODE": "", "TIDAL_PORT": "", "TIDAL_METRICS_SERVICE_HOST": "", "TIDAL_PORT_8433_TCP_ADDR": "", "TIDAL_BIN": "",
	} {
		t.Setenv(name, "x")
		got := said(t, "tidal version", map[string]string{name: "x"})
		if strings.Contains(got, "warning") != (want != "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}
