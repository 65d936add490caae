package top

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	rollcommand "tidal/cmd/tidal/internal/commands/roll"
	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/node/kit/poll"
	"tidal/roll/contexts"
	"tidal/roll/impact"
	"tidal/roll/monitor"
	"tidal/roll/operate"
	"tidal/tui"
)

// topApp runs `tidal top`. Without a terminal, or with --once, it prints one snapshot. Otherwise it
// starts the same command line as a child process that shows the screen, and waits, so that it can
// restore the terminal even after a crash. See screen.go.
type topApp struct {
	app

	defect func() string
}

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal top`. In a build for tests, defect names one to inject.
func Command(sh console.App, defect func() string) *cli.Command {
	a := &topApp{app{sh}, defect}
	flags := &topFlags{}
	return &cli.Command{
		Name:  "top",
		Usage: "watch each node's lease and lag, the tables and the events",
		Description: "On a terminal, shows the cluster until you press q; ? lists the keys. If the cluster becomes unreachable,\n" +
			"the screen keeps the last data and shows its age.\n" +
			"With --once, with -o json, or without a terminal, prints one snapshot. The exit code is then 10 if the\n" +
			"cluster is degraded.",
		Flags:  flags.definitions(),
		Action: func(c *cli.Context) error { return a.top(c, flags) },
	}
}

// flagInterval is also looked up by name, to learn whether it was given.
const flagInterval = "interval"

// topFlags holds the values of the flags of `tidal top`.
type topFlags struct {
	once     bool
	sort     string
	filter   string
	interval string
	readOnly bool
	theme    string
	ascii    bool
}

// definitions returns the flags of `tidal top`, which store their values in the receiver.
func (flags *topFlags) definitions() []cli.Flag {
	return append(console.ConnectFlags(), console.OutputFlag(),
		&cli.BoolFlag{Name: "once", Destination: &flags.once, Usage: "print one snapshot and exit"},
		&cli.StringFlag{
			Name:        "sort",
			Destination: &flags.sort,
			Usage:       "sort the tables by `COLUMN`; a minus reverses the order, as in --sort=-lag",
			DefaultText: "-state on the screen, else name",
		},
		&cli.StringFlag{
			Name:        "filter",
			Destination: &flags.filter,
			Usage:       "show only the tables that match `TEXT`, such as 'owner=a lag>100'",
		},
		&cli.StringFlag{
			Name:        flagInterval,
			Destination: &flags.interval,
			Usage:       "`DURATION` between two refreshes; 2s for the probes of another system",
			Value:       tui.DefaultInterval.String(),
		},
		&cli.BoolFlag{
			Name:        "read-only",
			Destination: &flags.readOnly,
			Usage:       "disable the actions that change the cluster",
		},
		&cli.StringFlag{
			Name:        "theme",
			Destination: &flags.theme,
			Usage:       "colour `THEME`: " + strings.Join(tui.Themes(), ", ") + "; it is remembered",
			DefaultText: "the last one, or auto",
		},
		&cli.BoolFlag{
			Name:        "ascii",
			Destination: &flags.ascii,
			Usage:       "draw with ASCII only; automatic if the locale is not UTF-8",
		},
	)
}

// These are the bounds of --interval.
const (
	minInterval = 100 * time.Millisecond
	maxInterval = time.Minute
)

func (a *topApp) top(c *cli.Context, flags *topFlags) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	o, err := a.topOptions(c, flags)
	if err != nil {
		return err
	}
	out, isFile := a.Stdout.(*os.File)
	wantsScreen := console.Format(c) == console.FormatTable && !flags.once
	screen := wantsScreen && isFile && term.IsTerminal(int(out.Fd()))
	o.Out = out
	if screen && usesScreenProcess && !IsScreen(a.Env) {
		return a.watchScreen(c.Context, out)
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	if t.IsGeneric() {
		return a.topOfProbes(c, t, o, screen)
	}

	return contexts.ExplainIfEtcd(c.Context, a.Selector(), t, a.topOfTidal(c, t, o, screen))
}

func (a *topApp) topOfTidal(c *cli.Context, t contexts.Target, o tui.Options, screen bool) error {
	cl, err := t.ConnectWith(client.Options{Follow: true})
	if err != nil {
		return err
	}
	defer cl.Close()
	o.Source = cl
	o.Journal = cl
	o.Cluster = t.ShortName()
	if !screen {
		return a.topOnce(c, cl, o, console.Format(c))
	}
	ctx, err := asScreen(c.Context)
	if err != nil {
		return err
	}
	if err = cl.Choose(ctx); err != nil {
		return err
	}

	if t.Name == "" {
		if err = checkAddressWithoutContext(ctx, cl, t.Endpoints[0], !c.IsSet("endpoint")); err != nil {
			return err
		}
	}

	o.Stops = stopChecker{cl}
	return a.showScreen(ctx, o, rollcommand.NewTopRoller(a.App, t, cl))
}

// checkAddressWithoutContext fails if another program answers at an address, or if nothing does and the address is only a
// guess. An error can say how to name a cluster, and the screen cannot.
func checkAddressWithoutContext(ctx context.Context, cl *client.Client, endpoint string, isGuess bool) error {
	ctx, cancel := context.WithTimeout(ctx, poll.AnswerTime)
	defer cancel()

	_, err := cl.Brief(ctx, endpoint)
	isForeign := fault.CodeOf(err) == fault.Failed && api.CodeOf(err) == "" && ctx.Err() == nil
	if err != nil && (isGuess || isForeign) {
		return fmt.Errorf("ask for the status: %w", err)
	}

	return nil
}

// topOfProbes runs `tidal top` for a generic cluster. It shows the interactive screen if screen is
// set, and otherwise prints one snapshot.
func (a *topApp) topOfProbes(c *cli.Context, t contexts.Target, o tui.Options, screen bool) error {
	if o.Sort != "" || o.Filter != "" {
		return fault.Usagef("top: --sort and --filter are for tables, and cluster %s has none", t.Name)
	}
	if !screen {
		a.FitToTerminal(c)
		return listing.ShowProbed(c.Context, a.App, t, console.Format(c), operate.StopCheckOf(t))
	}

	ctx, err := asScreen(c.Context)
	if err != nil {
		return err
	}

	interval := monitor.DefaultInterval
	if c.IsSet(flagInterval) {
		interval = o.Interval
	}
	watch, err := monitor.NewWatch(a.Selector(), t, interval)
	if err != nil {
		return err
	}
	defer watch.Journal.Close()
	watch.UseStopCheck(operate.StopCheckOf(t))

	roller, closeRoller, err := rollcommand.OpenTopRoller(a.App, t)
	if err != nil {
		return err
	}
	defer closeRoller()
	o.Switcher = roller

	o.Cluster = t.Name
	o.Prober = watch
	o.Journal = watch.Journal
	o.Interval = tui.DefaultInterval
	return a.showScreen(ctx, o, roller)
}

// showScreen shows the screen until the user leaves it. If a roll that was started there is still
// running, it then pauses that roll.
func (a *topApp) showScreen(ctx context.Context, o tui.Options, r *rollcommand.TopRoller) error {
	o.Theme = cmp.Or(a.chooseTheme(o.Theme), automaticTheme)
	a.detectTerminal(&o)
	o.In = a.Stdin
	o.Fault = a.defect()
	o.Roller = r
	o.Adviser = newCachingAdviser(&a.App)

	screenErr := topError(tui.Run(ctx, o))
	rollErr := r.Leave(ctx)
	return fault.WithHint(errors.Join(screenErr, rollErr), contexts.HintOf(rollErr))
}

// stopChecker lets the screen's dialogs show the same warnings as `tidal node drain`.
type stopChecker struct{ cl *client.Client }

// StopWarnings implements tui.StopChecker.
func (s stopChecker) StopWarnings(ctx context.Context, node string) []string {
	warnings, _ := impact.OfStop(ctx, s.cl, node)
	return warnings
}

// topOptions checks the flags, and converts them into the options of the screen.
func (a *app) topOptions(c *cli.Context, flags *topFlags) (tui.Options, error) {
	interval, err := duration.Parse(flags.interval)
	if err != nil || interval < minInterval || interval > maxInterval {
		return tui.Options{}, console.BadDuration(c, flagInterval, minInterval.String()+" to "+maxInterval.String())
	}
	o := tui.Options{
		By:       contexts.Claimant(),
		Theme:    flags.theme,
		ASCII:    flags.ascii,
		ReadOnly: flags.readOnly,
		Sort:     flags.sort,
		Filter:   flags.filter,
		Interval: interval,
	}
	if o.Theme != "" && !slices.Contains(tui.Themes(), o.Theme) {
		return o, fault.Usagef("top: there is no theme %q: the themes are %s", o.Theme, strings.Join(tui.Themes(), ", "))
	}
	if err = tui.CheckTables(o.Sort, o.Filter); err != nil {
		return o, fault.WithCode(fault.Usage, err)
	}
	return o, nil
}

// detectTerminal derives the terminal's capabilities from the environment.
func (a *app) detectTerminal(o *tui.Options) {
	env := func(name string) string { v, _ := a.Env(name); return v }

	locale := cmp.Or(env("LC_ALL"), env("LC_CTYPE"), env("LANG"))
	utf8 := strings.Contains(strings.ToLower(strings.ReplaceAll(locale, "-", "")), "utf8")
	o.ASCII = o.ASCII || !utf8

	o.NoColor = env("NO_COLOR") != ""
	o.Tmux = env("TMUX") != ""
	if env("TERM") == "dumb" {
		o.Theme = "mono"
		o.ASCII = true
		o.NoColor = true
	}

	// Assume a dark background, unless COLORFGBG shows a light one. The variable's last number is
	// the background colour. The colour 7 and those from 9 upwards count as light.
	if _, background, ok := strings.Cut(env("COLORFGBG"), ";"); ok && o.Theme == automaticTheme {
		if i := strings.LastIndex(background, ";"); i >= 0 {
			background = background[i+1:]
		}
		colour, err := strconv.Atoi(background) // A terminal may also say "default".
		if err == nil && (colour == 7 || colour >= 9) {
			o.Theme = "light"
		}
	}
}

// topError returns err, with the exit code fault.Interrupted attached if the screen was
// interrupted.
func topError(err error) error {
	if errors.Is(err, tui.ErrInterrupted) {
		return fault.WithCode(fault.Interrupted, err)
	}
	return err
}

// writeSnapshot prints a snapshot as text. On a terminal it fits the text to the width, and in a
// pipe it prints all columns.
func (a *app) writeSnapshot(r *tui.Report) error {
	width := console.TerminalWidth(a.Stdout)
	if width == 0 {
		return r.Write(a.Stdout)
	}
	var text strings.Builder
	if err := r.WriteWithin(&text, width); err != nil {
		return err
	}
	var lines []string
	for line := range strings.SplitSeq(text.String(), "\n") {
		lines = append(lines, console.Wrap(line, width)...)
	}
	_, err := fmt.Fprint(a.Stdout, strings.Join(lines, "\n"))
	return err
}

// topOnce prints one snapshot of the cluster.
func (a *app) topOnce(c *cli.Context, cl *client.Client, o tui.Options, format string) error {
	r, err := tui.Once(c.Context, cl, o)
	if err != nil {
		return fmt.Errorf("ask for the status: %w", err)
	}
	if format == console.FormatJSON {
		err = a.WriteJSON(r)
	} else {
		err = a.writeSnapshot(withCompletedAdvice(*r, &a.App))
	}
	if err != nil {
		return err
	}

	problems := monitor.Degrading(r.Findings)
	switch {
	case !r.Degraded:
		return nil
	case format == console.FormatJSON:
		return listing.Verdict(a.App, "degraded", problems)
	}
	// The snapshot lists the problems already.
	return fault.WithCode(fault.Degraded, errors.New("degraded: "+plural.Count(len(problems), "problem")))
}

// maxCachedAdvice limits the cache, because some texts name an age, and so change every second.
const maxCachedAdvice = 1000

// cachingAdviser remembers completed texts, because the screen asks for each in every frame, and a completion reads the
// operator's file.
type cachingAdviser struct {
	source    tui.Adviser
	completed map[string]string
}

func newCachingAdviser(source tui.Adviser) *cachingAdviser {
	return &cachingAdviser{source: source, completed: map[string]string{}}
}

// CompleteAdvice implements tui.Adviser.
func (c *cachingAdviser) CompleteAdvice(advice string) string {
	if completed, isKnown := c.completed[advice]; isKnown {
		return completed
	}

	if len(c.completed) >= maxCachedAdvice {
		clear(c.completed)
	}
	c.completed[advice] = c.source.CompleteAdvice(advice)
	return c.completed[advice]
}

// withCompletedAdvice returns a copy of a report for people to read. Programs get the findings as they were found.
func withCompletedAdvice(report tui.Report, adviser tui.Adviser) *tui.Report {
	report.Problems = slices.Clone(report.Problems)
	for i, text := range report.Problems {
		report.Problems[i] = adviser.CompleteAdvice(text)
	}

	report.Findings = slices.Clone(report.Findings)
	for i := range report.Findings {
		report.Findings[i].Text = adviser.CompleteAdvice(report.Findings[i].Text)
	}
	return &report
}
