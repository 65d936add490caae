package top

import (
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
	"tidal/roll/contexts"
	"tidal/tui"
)

const (
	automaticTheme = "auto"

	// themeFileName names the file with the theme. It lies beside the operator's file, which looking must never rewrite.
	themeFileName = "theme"
	maxThemeFile  = 1 << 10 // bytes
)

// chooseTheme returns the theme of the screen. It saves a theme that was given with --theme, and returns the saved one if
// given is empty. A fault of the file is only a warning, because the screen works without it.
func (a *app) chooseTheme(given string) string {
	contextsPath, err := a.Selector().ContextsPath()
	if err != nil {
		return given
	}
	themePath := filepath.Join(filepath.Dir(contextsPath), themeFileName)
	saved, source := savedTheme(themePath, contextsPath)

	if given != "" {
		if given != saved {
			a.saveTheme(themePath, given)
		}
		return given
	}

	if saved != "" && !slices.Contains(tui.Themes(), saved) {
		a.Notef("warning: %s: there is no theme %.40q: the themes are %s", source, saved, strings.Join(tui.Themes(), ", "))
		return ""
	}

	return saved
}

// savedTheme returns the saved theme with the path of its file. Release 0.7.0 saved it in the operator's file.
func savedTheme(themePath, contextsPath string) (theme, source string) {
	if text, err := usertext.ReadFile(themePath, maxThemeFile); err == nil {
		name := strings.TrimSpace(string(text))
		return strings.ToLower(name), themePath
	}

	if !contexts.IsContexts(contextsPath) {
		return "", ""
	}

	file, _ := contexts.ReadContexts(contextsPath) // The file is empty after an error, which the choice of a cluster reports.
	return strings.ToLower(file.Theme), contextsPath
}

func (a *app) saveTheme(path, theme string) {
	if err := files.Replace(path, []byte(theme+"\n"), files.Private); err != nil {
		a.Notef("warning: the theme is not saved: %v", err)
		return
	}
	a.Notef("the theme %s is saved in %s", theme, path)
}
