package bucket

import (
	"net"
	"path/filepath"
	"regexp"
	"strings"
)

// CheckLocal returns an ErrURL for a path that was probably meant as another place. One that begins with ./ always passes.
func CheckLocal(location string) error {
	first, _, _ := strings.Cut(filepath.ToSlash(location), "/")
	switch {
	case filepath.VolumeName(location) != "": // a drive or a share, on Windows
	case regexp.MustCompile(`^(~|\$[\w{(]|%\w+%)`).MatchString(first):
		return urlError("%s begins with a ~ or a variable that no shell has expanded: give the full path, or ./%[1]s for that very name", location)
	case namesHost(first), namesShare(location):
		return urlError("%s looks remote, but would be a local path: give s3://BUCKET/PREFIX, the path of a mount, or ./%[1]s for that very name", location)
	}
	return nil
}

// namesHost reports whether the first element of a path has a colon that is no part of a time of day.
func namesHost(element string) bool {
	host, _, found := strings.Cut(element, ":")
	if !found {
		return false
	}
	userAtHost := regexp.MustCompile(`@([a-zA-Z]|\d+(\.\d+){3}$)`)
	if userAtHost.MatchString(host) || net.ParseIP(host) != nil {
		return true
	}
	timeOfDay := regexp.MustCompile(`(^|[^a-zA-Z])\d(:[0-5]\d)+(\D|$)`)
	return strings.Contains(timeOfDay.ReplaceAllString(element, ""), ":")
}

// namesShare reports whether a path is written as \\server\share, or as //server/share without such a local folder.
func namesShare(location string) bool {
	if rest, found := strings.CutPrefix(location, "//"); found {
		server, _, hasShare := strings.Cut(rest, "/")
		return hasShare && !exists("/"+server)
	}
	return strings.HasPrefix(location, `\\`)
}
