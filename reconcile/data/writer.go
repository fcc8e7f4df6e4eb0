package data

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says when two containers are the same program on the same data, as a service and its copy are. Sidecars and
// backup containers have another image, command or path.

// WriterKey is equal for the mounts of a service and of its copy.
type WriterKey struct{ Data, target, program string }

// WriterKeyOf returns the key of a service's mount.
func WriterKeyOf(spec *manifest.Service, m Mount) WriterKey {
	c := spec.Container(m.Container)
	if RunsDatabase(c) { // an option can point it to any path
		m.Target = ""
	}
	return WriterKey{m.ID, m.Target, ProgramOf(c)}
}

// RepositoryOf returns the image of a service without its tag or digest.
func RepositoryOf(spec *manifest.Service) string { return repositoryOf(spec.Main()) }

func repositoryOf(c *manifest.Container) string {
	image, _, _ := strings.Cut(c.Image, "@")
	if colon := strings.LastIndexByte(image, ':'); colon > strings.LastIndexByte(image, '/') {
		return image[:colon]
	}
	return image
}

// ProgramOf identifies what a container runs: its image without the tag, and the words of its command that name a
// program or its task. Options and numbers do not count, so a copy on another port is the same program.
func ProgramOf(c *manifest.Container) string {
	repository := repositoryOf(c)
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
	databaseImages = []string{"postgres", "postgresql", "postgis", "mysql", "mariadb", "mongo", "redis", "valkey"}
	// databaseCommand matches options for the image's entrypoint, or a server where a shell expects a program.
	databaseCommand = regexp.MustCompile(`^(-|$)|(^|sh -\w*c |exec |entrypoint\S* |[;&\n] *)(\S*/)?` +
		`(postgres|mysqld|mariadbd|mongod|redis-server|valkey-server)(\s|$)`)
)

// RunsDatabase reports whether a container starts the server of a well-known database image, with any options.
func RunsDatabase(c *manifest.Container) bool {
	name := path.Base(c.Image) // each decision asks this of all services, so a pattern would be too slow
	return slices.Contains(databaseImages, name[:strings.IndexAny(name+":", ":@")]) && databaseCommand.MatchString(commandLine(c))
}

func commandLine(c *manifest.Container) string {
	none := new([]string)
	return strings.Join(slices.Concat(*cmp.Or(c.Entrypoint, none), *cmp.Or(c.Command, none)), " ")
}
