package contexts

import (
	"errors"
	"slices"
	"strings"

	"tidal/node/config"
	"tidal/roll/recipe"
)

// WriteRecipe stores a recipe in the operator's file. sections is its text, which begins with [clusters.NAME], and
// content is the parsed form of that text. All bytes that belong to no context of that name are preserved.
//
// If the file has such a context, WriteRecipe replaces it. It then saves the former file, and returns the copy's path.
func WriteRecipe(path, name, sections string, content ClusterContext) (copyPath string, _ error) {
	replaces := false
	change := func(file *Contexts) {
		_, replaces = file.Clusters[name]
		if file.Clusters == nil {
			file.Clusters = map[string]ClusterContext{}
		}
		file.Clusters[name] = content
	}
	editText := func(text string) string { return withSections(text, name, sections) }
	edit := func(old []byte) ([]byte, error) { return verifiedEdit(orNewFile(old), editText, change) }

	saveIfReplaced := func(resolved string) (err error) {
		if replaces {
			copyPath, err = saveCopy(resolved)
		}
		return err
	}
	_, err := changeContexts(path, "write context "+name+" into", edit, saveIfReplaced)
	return copyPath, err
}

// withSections returns the text with the sections of a cluster. They take the place of the cluster's former sections,
// or else follow the text.
func withSections(text, name, sections string) string {
	clusterPath := []string{"clusters", name}
	belongsToCluster := func(e expression) bool { return e.isAtOrBelow(clusterPath) }

	all := expressions(text)
	first := slices.IndexFunc(all, belongsToCluster)
	if first < 0 {
		return withLineEnd(text) + "\n" + sections
	}

	// The comment above the first heading is the operator's, and stays.
	former := spansWithComments(text, belongsToCluster)
	replaced := span{all[first].lines.from, former[0].to}
	text = withoutSpans(text, former[1:])
	return text[:replaced.from] + sections + text[replaced.to:]
}

// RecipeSetting is a key of a recipe with its new value.
type RecipeSetting struct {
	Path  []string // It is relative to [clusters.NAME], and has one or two parts.
	Value string   // It is written as TOML.
}

// SetInRecipe sets keys of a recipe in the operator's file, and preserves all other bytes. The file stays as it is unless
// check accepts the resulting recipe.
func SetInRecipe(path, name string, settings []RecipeSetting, check func(ClusterContext) error) error {
	edit := func(old []byte) ([]byte, error) {
		text := string(old)
		for _, setting := range settings {
			text = withSetting(text, append([]string{"clusters", name}, setting.Path...), setting.Value)
		}
		edited := []byte(text)

		// A table that is written inline, or with dotted keys, is now defined twice.
		file, err := ParseContexts(edited)
		if err != nil {
			return nil, errors.New("it is written in a way that this program cannot edit")
		}

		return edited, check(file.Clusters[name])
	}

	_, err := changeContexts(path, "change context "+name+" in", edit, nil)
	return err
}

// RecipeEdit describes changes to single keys of a recipe. Keys are written with dots, and are relative to
// [clusters.NAME], as in "values.curl".
type RecipeEdit struct {
	// RemovedKeys are deleted together with their comments.
	RemovedKeys []string
	// StaleHeadings are sections that stay, but lose the comment above their heading.
	StaleHeadings []string
	AddedKeys     []AddedKey

	// Result holds the settings that the recipe must have afterwards.
	Result recipe.Settings
}

// AddedKey is a new line of a recipe. It follows the line of the key After, and so belongs to the same section.
type AddedKey struct {
	After string
	Name  string
	Value string
}

// EditRecipe changes keys of a recipe in the operator's file, and preserves all other bytes. It saves the former file,
// and returns the copy's path.
func EditRecipe(path, name string, recipeEdit *RecipeEdit) (copyPath string, _ error) {
	change := func(file *Contexts) {
		if cluster, exists := file.Clusters[name]; exists {
			cluster.Settings = recipeEdit.Result
			file.Clusters[name] = cluster
		}
	}
	editText := func(text string) string { return recipeEdit.applyTo(text, name) }
	edit := func(old []byte) ([]byte, error) { return verifiedEdit(old, editText, change) }

	save := func(resolved string) (err error) {
		copyPath, err = saveCopy(resolved)
		return err
	}
	_, err := changeContexts(path, "change context "+name+" in", edit, save)
	return copyPath, err
}

// applyTo returns the text of an operator's file with the recipe of that name edited.
func (r *RecipeEdit) applyTo(text, name string) string {
	pathOf := func(key string) []string {
		return append([]string{"clusters", name}, strings.Split(key, ".")...)
	}

	isRemoved := func(e expression) bool {
		return slices.ContainsFunc(r.RemovedKeys, func(key string) bool { return e.isAtOrBelow(pathOf(key)) })
	}
	text = withoutSpans(text, spansWithComments(text, isRemoved))

	for _, heading := range r.StaleHeadings {
		text = withoutCommentAbove(text, pathOf(heading))
	}

	for _, added := range r.AddedKeys {
		line := added.Name + " = " + config.Quote(added.Value) + "\n"
		text = withLineAfter(text, pathOf(added.After), line)
	}
	return text
}
