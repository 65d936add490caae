package backup

import (
	"testing"

	"github.com/urfave/cli/v2"
)

func TestContinuationQuotesItsValuesAndKeepsTheExcludedTables(t *testing.T) {
	t.Parallel()
	var got string
	restore := &cli.Command{
		Name:  "restore",
		Flags: []cli.Flag{&cli.StringSliceFlag{Name: "exclude"}, &cli.StringSliceFlag{Name: "identity"}},
		Action: func(c *cli.Context) error {
			got = continuation(c, "").String()
			return nil
		},
	}
	program := &cli.App{Commands: []*cli.Command{restore}}
	err := program.Run([]string{"backup", "restore", "--exclude", "cache", "--identity", "my key", "my file"})
	const want = "tidal backup restore 'my file' --continue --exclude cache --identity 'my key'"
	if err != nil || got != want {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
