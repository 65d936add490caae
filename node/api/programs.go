package api

import "tidal/node/kit/clip"

// MaxProgram is the size limit of an uploaded binary, in bytes.
const MaxProgram = 256 << 20

// Program is a binary of tidal on a node's machine.
type Program struct {
	Release

	SHA256 string `json:"sha256"` // of the file, in hex
	Path   string `json:"path"`
	// Problem is the error from reading the binary's version; "" if there was none.
	Problem string `json:"problem,omitempty"`
}

// Programs is the response of GET /v1/node/binary.
type Programs struct {
	Node        string      `json:"node"`
	Incarnation Incarnation `json:"incarnation"`
	Running     Program     `json:"running"`             // binary of the running process, even if its file was replaced
	Installed   *Program    `json:"installed,omitempty"` // binary that a restart or the supervisor would start
	Previous    *Program    `json:"previous,omitempty"`  // binary that the last installing restart replaced
	Staged      []Program   `json:"staged"`              // uploaded binaries that are not installed
	// FailedTrial is the trial that the node's previous process was, if it was one.
	FailedTrial *FailedTrial `json:"failed_trial,omitempty"`
}

// NextStart describes the binary at a node's path, which its supervisor starts after a crash or a
// reboot. The node is known to start again only if Pending and Problem are both unset.
type NextStart struct {
	Path    string `json:"path,omitempty"`    // absent while the path holds the very file that runs
	Version string `json:"version,omitempty"` // absent if the binary does not tell it
	Levels  Levels `json:"levels"`            // the feature levels that the binary supports
	Differs bool   `json:"differs,omitempty"` // the node runs another binary now
	// Pending is set while the node checks a file that has just changed. Nothing else is known then.
	Pending bool `json:"pending,omitempty"`
	// Problem is the reason why the binary fails its check with the node's configuration and data.
	Problem string `json:"problem,omitempty"`
}

// FailedTrial describes a new binary whose process ended before a roll had confirmed it.
type FailedTrial struct {
	Roll   uint64   `json:"roll"`
	SHA256 string   `json:"sha256"`
	Why    string   `json:"why"`
	Log    []string `json:"log"` // its last lines, or those around the start of a crash report
}

// ProgramCheck is the body of POST /v1/node/binary.
type ProgramCheck struct {
	SHA256 string `json:"sha256"` // "": the installed binary
}

// CheckSHA256 returns a bad-request error unless text is a SHA-256 in lower case hex.
func CheckSHA256(text string) error {
	ok := len(text) == 64
	for _, c := range text {
		ok = ok && ((c >= '0' && c <= '9') || (c >= 'a' && c <= 'f'))
	}
	if ok {
		return nil
	}
	return &Error{Code: CodeBadRequest, Message: "the sha256 is \"" + clip.Input(text) + "\": want 64 digits in lower case hex"}
}
