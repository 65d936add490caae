package main

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
)

func TestSummaryRepeatsTheMessagesOfFailedTests(t *testing.T) {
	p := newProject(t, "")
	p.write(sampleTests, `package load
		import ("fmt"; "testing")
		func TestBuried(t *testing.T) { t.Error("wrong\nsecond line"); fmt.Fprintln(t.Output(), "log of a node, at a_test.go:1: x") }
		func TestSubtests(t *testing.T) { t.Run("a", func(t *testing.T) { t.Log("fine") }); t.Run("b", func(t *testing.T) { t.Fatal("bad") }) }
		func TestMany(t *testing.T) { for i := range 18 { t.Error(i / 2) } }
		func TestRace(t *testing.T) { fmt.Println("WARNING: DATA RACE"); t.Fail() }
		func TestPasses(t *testing.T) { t.Log("fine") }
		func TestPanics(t *testing.T) { go panic("broken"); select {} }`)
	var out strings.Builder
	err := summarize(t.Context(), &out, goTest{dir: p.root, tier: tier.Fast, args: []string{"./..."}}, func(result) {})
	expectOutput(t, out.String(), err, false,
		"TestBuried load_test.go:3: wrong failed:",
		"TestSubtests load_test.go:4: bad failed:",
		"TestMany load_test.go:5: 0 load_test.go:5: 1 (4 more messages are in the output above) "+
			"load_test.go:5: 6 load_test.go:5: 7 load_test.go:5: 8 failed:",
		"TestRace WARNING: DATA RACE failed:",
		"TestPanics panic: broken this took",
	)
}
