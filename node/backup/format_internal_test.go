package backup

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/kit/files"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func released(name string) []byte { return must(os.ReadFile("testdata/format1/" + name)) }

func unzip(b []byte) []byte { return must(io.ReadAll(must(gzip.NewReader(bytes.NewReader(b))))) }

// seal appends the right checksum to lines.
func seal(lines string) string {
	return fmt.Sprintf("%s{\"sha256\":\"%x\"}\n", lines, sha256.Sum256([]byte(lines)))
}

func sorted(table map[string]string) Rows {
	return func(yield func(api.Change, error) bool) {
		for _, key := range slices.Sorted(maps.Keys(table)) {
			if !yield(api.Change{Key: key, Value: []byte(table[key])}, nil) {
				return
			}
		}
	}
}

func TestDamageAtEveryByteIsDetected(t *testing.T) {
	zipped := released("full.gz")
	for _, file := range [][]byte{zipped, unzip(zipped)} {
		want := must(verify(bytes.NewReader(file))).SHA256
		for i := range file {
			if _, err := verify(bytes.NewReader(file[:i])); err == nil || (i > len(magic) && !errors.Is(err, ErrTruncated)) {
				t.Fatalf("cut at byte %d: %v", i, err)
			}
			flipped := slices.Clone(file)
			flipped[i] ^= 1
			// Some bytes of a gzip header carry no content.
			got, err := verify(bytes.NewReader(flipped))
			if err == nil && (file[0] == '{' || got.SHA256 != want) {
				t.Fatalf("a flipped bit in byte %d went unnoticed", i)
			}
		}
	}
}

func TestMalformedFilesAreRefusedWithCause(t *testing.T) {
	const head, table, row = `{"tidal_backup":1}` + "\n", `{"table":"t"}` + "\n", `{"key":"k","value":""}` + "\n"
	const head2, history = `{"tidal_backup":2}` + "\n", `{"table":"t","history":"1h","revision":5,"leases":1}` + "\n"
	const lease, headed = `{"lease":"2","ttl":9}` + "\n", `{"key":"k","value":"","created":1,"writes":1,`
	for want, file := range map[string]string{
		"1 leases in format 1":         seal(head + history + lease),
		"it is not a lease":            seal(head2 + history + row),
		"newer than its table":         seal(head2 + history + lease + headed + `"modified":6}` + "\n"),
		"lacks lease":                  seal(head2 + history + lease + headed + `"modified":1,"lease":"3"}` + "\n"),
		"only a history table":         seal(head2 + table + headed + `"modified":1}` + "\n"),
		"grants do not belong":         seal(head2 + table + `{"access":{"client":"app"}}` + "\n"),
		"client name":                  seal(head2 + `{"access":{"client":"A"}}` + "\n"),
		"it is empty":                  "",
		`begins with "\ufeff`:          "\ufeff" + seal(head),
		"CRLF":                         strings.ReplaceAll(seal(head), "\n", "\r\n"),
		"it has format 4":              seal(`{"tidal_backup":4,"cluster":[]}` + "\n"),
		"precedes the first table":     seal(head + row),
		"out of order":                 seal(head + table + row + row),
		"follows table t":              seal(head + table + table),
		"neither a row":                seal(head + `{"table":"../t"}` + "\n"),
		"8 replicas":                   seal(head + `{"table":"t","replicas":8}` + "\n"),
		"incremental in a full backup": seal(head + `{"table":"t","incremental":true}` + "\n"),
		"contains a deletion":          seal(head + table + `{"key":"k","delete":true}` + "\n"),
		"data follows":                 seal(head) + seal(head),
		"does not name one table":      seal(head + `{"missing":"t","stale":"u"}` + "\n"),
		"does not precede it":          seal(head + table + `{"discard":"u"}` + "\n"),
		"line 4: a row precedes":       seal(head + table + `{"missing":"u"}` + "\n" + row),
		"longer than":                  head + strings.Repeat("x", api.MaxRowLine+1),
	} {
		if _, err := verify(strings.NewReader(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestBytesAfterTheEndAreIgnored(t *testing.T) {
	zipped := released("full.gz")
	for _, file := range [][]byte{zipped, unzip(zipped)} {
		for _, rest := range []string{"\n", "full backup of cluster prod\n", strings.Repeat("\x00", 1<<17)} {
			if got, err := verify(bytes.NewReader(slices.Concat(file, []byte(rest)))); err != nil || got.Trailing != int64(len(rest)) {
				t.Errorf("after %.30q: %d bytes are ignored, %v", rest, got.Trailing, err)
			}
			if _, err := verify(bytes.NewReader(slices.Concat(file, []byte(rest), file))); !errors.Is(err, ErrSeveral) {
				t.Errorf("a second backup after %.30q: %v", rest, err)
			}
		}
	}
}

func TestFullSpoolIsGivenUp(t *testing.T) {
	spool := must(files.Unnamed(t.TempDir()))
	spool.Close() // every write fails
	var file bytes.Buffer
	w, rows := must(newWriter(&file, spool, Header{})), sorted(map[string]string{"k": "v"})
	if first, second := w.table(TableHeader{Name: "t"}, rows), w.table(TableHeader{Name: "t"}, rows); !errors.Is(first, errSpoolFailed) || second != nil {
		t.Fatalf("the first attempt: %v; the next: %v", first, second)
	}
	must(w.finish())
	if got := must(verify(&file)); len(got.Tables) != 1 || got.Tables[0].Rows != 1 {
		t.Errorf("the backup has %+v", got.Tables)
	}
}

func TestCopyInMemoryIsBounded(t *testing.T) {
	c, want := &pipeCopy{noFile: os.ErrNotExist}, bytes.Repeat([]byte("0123456"), blockSize/3)
	must(c.Write(want))
	if got := must(io.ReadAll(io.NewSectionReader(c, 5, 1<<40))); !bytes.Equal(got, want[5:]) {
		t.Error("the copy differs")
	}
	c.blocks = slices.Repeat(c.blocks[:1], maxInMemory/blockSize)
	if _, err := c.Write([]byte{0}); !errors.Is(err, ErrNoRoom) {
		t.Errorf("a byte beyond the limit: %v", err)
	}
}

func TestLongestRowFits(t *testing.T) {
	line := api.AppendChange(nil, &api.Change{Key: strings.Repeat("\x00", api.MaxKey), Value: make([]byte, api.MaxValue)})
	if len(line) > api.MaxRowLine || largestBatch+len(line) > api.MaxBatch {
		t.Errorf("a line of %d bytes cannot be restored", len(line))
	}
}

func TestRandomChainsYieldLastStateAndStoreOnlyChanges(t *testing.T) {
	r := rand.New(rand.NewPCG(tier.Seed(t), 2))
	spool := must(files.Unnamed(t.TempDir()))
	defer spool.Close()
	var chain Chain
	defer func() { chain.Close() }()
	var header Header
	var before map[string]map[string]string
	for step := range 20 {
		var file bytes.Buffer
		w, state, changes := must(newWriter(&file, spool, header)), map[string]map[string]string{}, int64(0)
		for _, name := range []string{"a", "b", "c"} {
			if r.IntN(5) == 0 {
				continue
			}
			state[name] = map[string]string{}
			for key := range strings.SplitSeq("\x00\n\"abcdé", "") {
				if r.IntN(3) > 0 {
					state[name][key] = []string{"", "x", "\xff"}[r.IntN(3)]
				}
				old, was := before[name][key]
				if value, is := state[name][key]; is != was || value != old {
					changes++
				}
			}
			h, rows := TableHeader{Name: name, Incremental: chain.has(name)}, sorted(state[name])
			if h.Incremental {
				rows = diff(chain.rows(name), rows)
			}
			broken := func(yield func(api.Change, error) bool) { rows(yield); yield(api.Change{}, io.ErrUnexpectedEOF) }
			if first, second := w.table(h, broken), w.table(h, rows); first == nil || second != nil {
				t.Fatalf("a broken attempt: %v; the next: %v", first, second)
			}
		}
		header.Base, before = must(w.finish()).SHA256, state
		chain = append(chain, must(OpenStream(t.Context(), "file", &file)))
		for _, table := range chain.last().Tables {
			changes -= table.Rows + table.Deleted
		}
		got := map[string]map[string]string{}
		for _, s := range must(chain.Sources(nil)) {
			got[s.Name] = map[string]string{}
			for row, err := range s.Rows {
				got[s.Name][must(row, err).Key] = string(row.Value)
			}
		}
		if !maps.EqualFunc(got, state, maps.Equal) || changes != 0 {
			t.Fatalf("step %d: %d lines too many; got %q, want %q", step, -changes, got, state)
		}
	}
	for i, bad := range []Chain{chain[1:], {chain[0], chain[2]}, {chain[0], chain[0]}} {
		if err := bad.Check(); !errors.Is(err, ErrChain) {
			t.Errorf("broken chain %d: %v", i, err)
		}
	}
}

// FuzzBackup checks that a file which verifies has only rows that a node accepts.
func FuzzBackup(f *testing.F) {
	for _, name := range []string{"full.gz", "incremental.gz"} {
		lines, _, _ := bytes.Cut(unzip(released(name)), []byte(`{"sha256"`))
		f.Add(released(name))
		f.Add(lines)
	}
	f.Add([]byte(`{"tidal_backup":1}
{"table":"t"}
{"key":"k","value":""}
{"discard":"t"}
{"table":"t"}
{"stale":"t"}
{"missing":"u"}
`))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, file := range []string{string(data), seal(string(data))} {
			contents, err := verify(strings.NewReader(file))
			if err != nil {
				continue
			}
			p := must(newParser(strings.NewReader(file)))
			for range contents.Tables {
				must(p.nextTable())
				for row, err := range p.rows {
					again := must(api.ParseChanges(api.AppendChange(nil, &row), 1))[0]
					if err != nil || api.CheckKey(row.Key) != nil || again.Key != row.Key || !bytes.Equal(again.Value, row.Value) {
						t.Fatalf("row %+v is restored as %+v: %v", row, again, err)
					}
				}
			}
		}
	})
}
