package harness

import "regexp"

// FirstWarning returns the first line of a command's output that is a warning, or a check of the level warn.
func FirstWarning(output string) string {
	return regexp.MustCompile(`(?im)^(.*warning:|\S+ +warn ).*$`).FindString(output)
}
