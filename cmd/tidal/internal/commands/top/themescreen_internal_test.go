//go:build linux

package top

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	rollcommand "tidal/cmd/tidal/internal/commands/roll"
	"tidal/node/api"
	"tidal/roll/recipe/probed"
	"tidal/tui"
)

// clusterWithoutNodes lets the screen run without a network.
type clusterWithoutNodes struct{ findings []api.Finding }

func (clusterWithoutNodes) Run(ctx context.Context) { <-ctx.Done() }

func (c clusterWithoutNodes) Snapshot() (probed.Cluster, []api.Finding) {
	return probed.Cluster{Name: "prod"}, c.findings
}

// openTerminal returns both ends of a terminal of 80 by 24. What is written to screen can be read from viewer.
func openTerminal(t *testing.T) (screen, viewer *os.File) {
	t.Helper()
	viewer, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("there are no terminals here: %v", err)
	}
	t.Cleanup(func() { _ = viewer.Close() })

	descriptor := int(viewer.Fd())
	number, numberErr := unix.IoctlGetInt(descriptor, unix.TIOCGPTN)
	unlockErr := unix.IoctlSetPointerInt(descriptor, unix.TIOCSPTLCK, 0)
	sizeErr := unix.IoctlSetWinsize(descriptor, unix.TIOCSWINSZ, &unix.Winsize{Col: 80, Row: 24})
	if err = errors.Join(numberErr, unlockErr, sizeErr); err != nil {
		t.Fatal(err)
	}

	screen, err = os.OpenFile("/dev/pts/"+strconv.Itoa(number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	return screen, viewer
}

// firstWordOfScreenWith shows the screen until it has drawn a word that contains part, and returns that word with
// its escape sequences.
func firstWordOfScreenWith(t *testing.T, a *topApp, cluster clusterWithoutNodes, part string) string {
	t.Helper()
	screen, viewer := openTerminal(t)
	options := tui.Options{Cluster: "prod", Prober: cluster, Out: screen}
	ctx, interrupt := context.WithTimeout(t.Context(), time.Minute)
	defer interrupt()

	ended := make(chan error, 1)
	go func() {
		ended <- a.showScreen(ctx, options, &rollcommand.TopRoller{})
		_ = screen.Close() // This ends the reading below.
	}()

	var word string
	words := bufio.NewScanner(viewer)
	words.Split(bufio.ScanWords)
	for words.Scan() {
		word = words.Text()
		if strings.Contains(word, part) {
			break
		}
	}

	interrupt()
	_, _ = io.Copy(io.Discard, viewer) // The screen cannot end while the terminal is full.

	if err := <-ended; !errors.Is(err, tui.ErrInterrupted) {
		t.Fatalf("the screen has ended with %v", err)
	}
	return word
}

func appWithOperatorsFile(t *testing.T, path string) *topApp {
	t.Helper()

	variables := map[string]string{"TIDAL_CONFIG": path}
	a := &topApp{defect: func() string { return "" }}
	a.Env = func(name string) (string, bool) { return variables[name], variables[name] != "" }
	a.Stdin = strings.NewReader("")
	a.Stderr = t.Output()
	return a
}

func TestScreenNamesTheClusterInAProblem(t *testing.T) {
	a := appWithOperatorsFile(t, filepath.Join(t.TempDir(), "absent.toml"))
	a.Completer = &countingCompleter{}
	cluster := clusterWithoutNodes{findings: []api.Finding{{Text: "tidal roll resume"}}}

	if word := firstWordOfScreenWith(t, a, cluster, "--cluster"); !strings.Contains(word, "--cluster") {
		t.Errorf("the screen has ended with %q", word)
	}
}

func TestScreenIsDrawnInTheThemeThatTheOperatorsFileRemembers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.toml")
	if err := os.WriteFile(path, []byte("version = 1\ntheme = 'light'\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	const beginningOfAColour = "38;5;"
	word := firstWordOfScreenWith(t, appWithOperatorsFile(t, path), clusterWithoutNodes{}, beginningOfAColour)

	const blueOfTheLightTheme = "38;5;25m"
	if !strings.Contains(word, blueOfTheLightTheme) {
		t.Errorf("the screen is not drawn in the light theme: %q", word)
	}
}
