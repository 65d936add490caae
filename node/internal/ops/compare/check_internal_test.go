package compare

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Each letter is a replica's digest. Lower case means an earlier mark, and - no answer.
func TestDigestComparisonNamesReplicasThatDiffer(t *testing.T) {
	for answers, want := range map[string]string{
		"AAA": "same same same", "AAB": "same same differs", "BAA": "differs same same", "ABC": "differs differs differs",
		"AB": "differs differs", "A": "same", "A-": "same unchecked", "AA-": "same same unchecked", "AB-": "differs differs unchecked",
		"AAa": "same same unchecked", "---": "unchecked unchecked unchecked", "AABB": "differs differs differs differs",
		"AAB--": "differs differs differs unchecked unchecked", "AAAB-": "same same same differs unchecked",
	} {
		info := &wire.Table{ID: 2, Name: "t"}
		var list []digestResult
		for i, a := range answers {
			info.Replicas = append(info.Replicas, wire.Replica{Node: string(rune('a' + i)), ID: uint64(10 + i)})
			f := digestResult{digest: wire.Digest{Index: 9, Hash: [32]byte{byte(a)}}}
			switch {
			case a == '-':
				f = digestResult{err: errors.New("gone")}
			case a >= 'a':
				f.digest.Index = 8
			}
			list = append(list, f)
		}
		check, _ := compareDigests(info, list)
		got := make([]string, len(check.Replicas))
		for i, r := range check.Replicas {
			got[i] = string(r.State)
			if r.Node != string(rune('a'+i)) || (r.Why == "") != (r.State != api.ReplicaUnchecked) || (r.Hash == "") != (r.Why != "") {
				t.Errorf("%s: %+v", answers, r)
			}
		}
		if s := strings.Join(got, " "); s != want || (fmt.Sprint(check.Position) != "2-9" && answers != "---") {
			t.Errorf("%s: %s at %s, want %s", answers, s, check.Position, want)
		}
	}
}
