package facts_test

import (
	"hash/maphash"
	"testing"

	"tidal/roll/internal/facts"
)

func TestOnlyAPatchWithANewVersionMayChangeTheArguments(t *testing.T) {
	key := maphash.MakeSeed()
	running := func(version, value string) facts.Configuration {
		page := facts.Page{Kind: "arguments", Version: version}
		page.Add("limit", value, facts.OriginUnit)
		return facts.NoteConfiguration(key, []facts.Page{page})
	}

	for _, c := range []struct {
		version              string
		isPatch, isExplained bool
	}{
		{version: "1.0.1", isPatch: true, isExplained: true},
		{version: "1.0.0", isPatch: true},
		{version: "1.0.1"},
	} {
		unexplained, _ := running("1.0.0", "1").ChangesUntil(running(c.version, "2"), c.isPatch)
		if (len(unexplained) == 0) != c.isExplained {
			t.Errorf("%+v: the unexplained changes are %+v", c, unexplained)
		}
	}
}
