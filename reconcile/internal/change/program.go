package change

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ProgramOf identifies what a container runs: its image without the tag, and the words of its command that name a
// program or its task. Options and numbers do not count, so a copy on another port is the same program.
func ProgramOf(c *manifest.Container) string {
	repository := RepositoryOf(&manifest.Service{Containers: []manifest.Container{{Image: c.Image}}})
	if RunsDatabase(c) {
		return repository + " "
	}
	var words []string
	for word := range strings.FieldsSeq(commandLine(c)) {
		if isSetting := strings.HasPrefix(word, "-") || strings.ContainsAny(word, "=0123456789"); !isSetting {
			words = append(words, word)
		}
	}
	// The default command of an image is named after it, as with postgres, redis-server and mysqld.
	if len(words) == 1 && strings.HasPrefix(path.Base(words[0]), path.Base(repository)) {
		words = nil
	}
	return repository + " " + strings.Join(words, " ")
}

var (
	databaseImage = regexp.MustCompile(`(^|/)(postgres|postgresql|postgis|mysql|mariadb|mongo|redis|valkey)(:[^/]*|@.*)?$`)
	// databaseCommand matches options for the image's entrypoint, or a server where a shell expects a program.
	databaseCommand = regexp.MustCompile(`^(-|$)|(^|sh -\w*c |exec |entrypoint\S* |[;&\n] *)(\S*/)?` +
		`(postgres|mysqld|mariadbd|mongod|redis-server|valkey-server)(\s|$)`)
)

// RunsDatabase reports whether a container starts the server of a well-known database image, with any options.
func RunsDatabase(c *manifest.Container) bool {
	return databaseImage.MatchString(c.Image) && databaseCommand.MatchString(commandLine(c))
}

func commandLine(c *manifest.Container) string {
	none := new([]string)
	return strings.Join(slices.Concat(*cmp.Or(c.Entrypoint, none), *cmp.Or(c.Command, none)), " ")
}
