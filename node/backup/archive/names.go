package archive

import (
	"crypto/rand"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
)

// Objects are named CLUSTER-ID/RUN/NAME. The names show the times and the health of an archive even
// to a reader who has no decryption key.
const (
	runTime      = "20060102T150405Z"
	segmentTime  = "20060102T150405.000Z"
	runSuffix    = 8 // random characters
	manifestName = "base.json"
	baseStem     = "base"
	copyStem     = "copy"
)

func newRunName(now time.Time) string {
	return now.UTC().Format(runTime) + "-" + strings.ToLower(rand.Text()[:runSuffix])
}

// parseRunName returns the time at which a run began.
func parseRunName(name string) (time.Time, bool) {
	text, suffix, _ := strings.Cut(name, "-")
	began, err := time.Parse(runTime, text)
	return began, err == nil && len(suffix) == runSuffix && !strings.ContainsAny(suffix, `/\`)
}

// segmentName holds the parts of a segment's name.
type segmentName struct {
	number    int       // counted from 1
	time      time.Time // the time up to which the segment has the writes
	partial   bool      // at least one table is not stored up to that time
	last      bool      // the segment marks the end of the run
	extension string
}

func (n segmentName) String() string {
	name := fmt.Sprintf("%09d-%s", n.number, n.time.UTC().Format(segmentTime))
	if n.partial {
		name += "-partial"
	}
	if n.last {
		name += "-last"
	}
	return name + n.extension
}

func parseSegmentName(name string) (segmentName, bool) {
	stem, extension := cutExtension(name)
	n := segmentName{extension: extension}
	stem, n.last = strings.CutSuffix(stem, "-last")
	stem, n.partial = strings.CutSuffix(stem, "-partial")
	number, text, _ := strings.Cut(stem, "-")
	n.number, _ = strconv.Atoi(number)
	n.time, _ = time.Parse(segmentTime, text)
	return n, extension != "" && n.number > 0 && n.String() == name
}

// cutExtension splits ".age" or ".gz" off a name. For any other name, the extension is empty.
func cutExtension(name string) (stem, extension string) {
	for _, extension = range []string{".age", ".gz"} {
		if stem, found := strings.CutSuffix(name, extension); found {
			return stem, extension
		}
	}
	return name, ""
}

func partName(stem string, number int, extension string) string {
	return fmt.Sprintf("%s-%06d%s", stem, number, extension)
}

func isPartName(name string) bool {
	stem, extension := cutExtension(name)
	kind, numbers, _ := strings.Cut(stem, "-")
	knownKind := kind == baseStem || kind == copyStem
	isNumbered := numbers != "" && strings.Trim(numbers, "0123456789-") == ""
	return extension != "" && knownKind && isNumbered
}

func noteName(number int) string { return fmt.Sprintf("note-%09d.json", number) }

func isNoteName(name string) bool {
	number, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(name, "note-"), ".json"))
	return err == nil && name == noteName(number)
}

// IsObjectName reports whether name is the path of an object in a run. The path may be relative to
// the top of the archive or to the cluster's folder.
func IsObjectName(name string) bool {
	folders := strings.Split(path.Dir(name), "/")
	if len(folders) == 2 && isClusterID(folders[0]) {
		folders = folders[1:]
	}
	_, isRun := parseRunName(folders[0])
	return isRun && len(folders) == 1
}

func isClusterID(name string) bool {
	var id api.ClusterID
	return id.UnmarshalText([]byte(name)) == nil && id.String() == name
}
