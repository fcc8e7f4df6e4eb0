package adopt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file puts variables and secrets where Compose looks for them. If Git would commit that file, they go to valuesDir
// instead, and a flag or an override file points there.

// valuesDir is at the root of the checkout. It ignores itself, and only the checkout's owner can open it.
const valuesDir = ".gitopsd-values"

// checkout is a Git work tree.
type checkout struct {
	root      string
	isIgnored func(name string) bool // relative to root; false for a file that Git tracks
}

func (e *Ejection) checkout(ctx context.Context) checkout {
	return checkout{e.Root, func(name string) bool {
		_, err := runGit(ctx, e.Root, "check-ignore", "--quiet", "--", name)
		return err == nil
	}}
}

// valuePlan is how one project gets its values.
type valuePlan struct {
	files    []valueFile
	envFile  string   // for --env-file, or ""
	override string   // a further Compose file, or ""
	unknown  []string // the variables that are left out
}

// valueFile is a file to write. What it replaces is set aside.
type valueFile struct {
	path    string
	content []byte
	// mount is set if a container mounts the file. Its user must be able to read it, so only valuesDir protects it.
	mount *manifest.SecretUse
	link  string // where Compose looks for a mounted file, if that is not path
	// isInCheckout is set for a stored file that returns to its own path.
	isInCheckout bool
}

func (f valueFile) location() string { return cmp.Or(f.link, f.path) }

type valuePlanner struct {
	valuePlan
	checkout
	*leaving
	stored  *api.DepartingValues // nil in a dry run
	claimed map[string]string    // the hash of each env file's variables, which stacks may share

	serviceKeys map[string][]string // the lines of the override file, by service
	fileLines   map[string]string   // its lines that give configs and secrets a file, by section
}

func planValues(l *leaving, c checkout, stored *api.DepartingValues, claimed map[string]string) valuePlan {
	p := &valuePlanner{checkout: c, leaving: l, stored: stored, claimed: claimed, serviceKeys: map[string][]string{}}
	p.fileLines = map[string]string{}
	for _, service := range state.Keys(l.inputs.EnvFiles) {
		p.planEnvFiles(service, l.inputs.EnvFiles[service])
	}
	variables := p.reveal(l.inputs.Variables)
	if !p.placeVariables(path.Join(l.inputs.Dir, ".env"), variables) {
		p.envFile = p.addPrivate("variables", valueFile{content: formatVariables(variables)})
	}
	planned := map[string]bool{}
	for _, s := range l.inputs.Stack.Services {
		for _, c := range s.Containers {
			p.planSecrets(c, variables, planned)
			if c.PreStart { // it is no service, and inherits the overrides of its own
				delete(p.serviceKeys, c.Name)
			}
			isLasting := !s.Job() && s.Restart.Condition != manifest.RestartNever && !c.InitContainer && !slices.Contains(l.Finished, s.Name)
			if isLasting && slices.Contains(l.inputs.NoRestart, c.Name) {
				p.serviceKeys[c.Name] = append(p.serviceKeys[c.Name], "restart: unless-stopped")
			}
		}
	}
	for _, section := range state.Keys(l.inputs.Inline) {
		contents := p.reveal(l.inputs.Inline[section])
		for _, key := range state.Keys(contents) {
			f := valueFile{content: []byte(contents[key]), mount: &manifest.SecretUse{}}
			p.nameFile(section, key, p.addPrivate(filepath.Join(section, key), f))
		}
	}
	p.planOverride()
	p.unknown = slices.Compact(slices.Sorted(slices.Values(p.unknown)))
	return p.valuePlan
}

// reveal substitutes the sealed values, and drops the variables that Compose has no use for or that have no value.
func (p *valuePlanner) reveal(variables map[string]string) map[string]string {
	out := map[string]string{}
	for name, value := range variables {
		isUnknown := func(placeholder string) bool { return p.stored.Variables[placeholder] == "" }
		switch {
		case name == compose.HostPathsVariable || name == compose.SubnetsVariable:
		case p.stored == nil:
			out[name] = value
		case slices.ContainsFunc(manifest.Placeholders(value), isUnknown):
			p.unknown = append(p.unknown, name)
		default:
			out[name] = p.stored.Variables.Reveal(value)
		}
	}
	return out
}

// placeVariables reports whether Compose will find exactly these variables in a file of the repository.
func (p *valuePlanner) placeVariables(name string, variables map[string]string) bool {
	file := filepath.Join(p.root, name)
	switch hash := manifest.Hash(variables); {
	case !filepath.IsLocal(name):
		return false
	case p.claimed[name] != "":
		return p.claimed[name] == hash
	case hasVariables(file, variables):
	case p.isIgnored(name):
		p.files = append(p.files, valueFile{path: file, content: formatVariables(variables)})
	default:
		return false
	}
	p.claimed[name] = manifest.Hash(variables)
	return true
}

// planEnvFiles replaces all env files of a service with a private one, unless each can be where the service names it.
func (p *valuePlanner) planEnvFiles(service string, files []render.EnvFile) {
	merged := map[string]string{}
	isInPlace := true
	for _, f := range files {
		variables := p.reveal(f.Values)
		maps.Copy(merged, variables)
		isInPlace = isInPlace && (f.IsCommitted || !f.IsRaw && p.placeVariables(f.File, variables))
	}
	if !isInPlace {
		file := p.addPrivate(service+".env", valueFile{content: formatVariables(merged)})
		p.serviceKeys[service] = append(p.serviceKeys[service], fmt.Sprintf("env_file: !override [%q]", file))
	}
}

// planSecrets plans the files of a container whose content Compose can take neither from Git nor from a variable.
func (p *valuePlanner) planSecrets(c manifest.Container, variables map[string]string, planned map[string]bool) {
	var volumes []string
	for _, use := range c.Secrets {
		f := valueFile{mount: &use}
		if p.stored != nil {
			f.content = p.stored.Secrets[use.Secret]
		}
		name, isStored := p.inputs.Stored[[2]string{c.Name, use.Target}]
		if isStored && p.isIgnored(name) {
			f.path, f.isInCheckout = filepath.Join(p.root, name), true
			p.files = append(p.files, f)
		} else if isStored || slices.Contains(p.inputs.Decrypted[c.Name], use.Target) {
			file := p.addPrivate(filepath.Join("mounts", c.Name, use.Target), f)
			volumes = append(volumes, fmt.Sprintf("{type: bind, source: %q, target: %q, read_only: true}", file, use.Target))
		}
		for _, secret := range p.inputs.Stack.Secrets {
			source := p.inputs.Secrets[secret.Key]
			_, isCommitted := p.inputs.Stack.SecretValues[secret.Name]
			_, isVariable := variables[source.Variable]
			isDerived := strings.HasPrefix(secret.Name, manifest.SealedPrefix)
			if secret.Name != use.Secret || planned[secret.Key] || isCommitted || isVariable || isDerived {
				continue
			}
			planned[secret.Key] = true
			if source.File != "" && p.isIgnored(source.File) {
				f.link = filepath.Join(p.root, source.File)
			}
			if file := p.addPrivate(filepath.Join("secrets", secret.Key), f); f.link == "" {
				p.nameFile("secrets", secret.Key, file)
			}
		}
	}
	if len(volumes) > 0 {
		p.serviceKeys[c.Name] = append(p.serviceKeys[c.Name], "volumes: ["+strings.Join(volumes, ", ")+"]")
	}
}

func (p *valuePlanner) nameFile(section, key, file string) {
	p.fileLines[section] += fmt.Sprintf("  %q: !override {file: %q}\n", key, file)
}

func (p *valuePlanner) planOverride() {
	var text string
	if len(p.serviceKeys) > 0 {
		text = "services:\n"
	}
	for _, service := range state.Keys(p.serviceKeys) {
		text += fmt.Sprintf("  %q:\n    %s\n", service, strings.Join(p.serviceKeys[service], "\n    "))
	}
	for _, section := range state.Keys(p.fileLines) {
		text += section + ":\n" + p.fileLines[section]
	}
	if text != "" {
		p.override = p.addPrivate("override", valueFile{content: []byte(strings.ReplaceAll(text, "$", "$$"))})
	}
}

// addPrivate plans a file below valuesDir, and returns its path.
func (p *valuePlanner) addPrivate(name string, f valueFile) string {
	f.path = filepath.Join(p.root, valuesDir, p.name, name)
	p.files = append(p.files, f)
	return f.path
}

// hasVariables treats a missing file as an empty one.
func hasVariables(file string, want map[string]string) bool {
	have := map[string]string{}
	data, err := os.ReadFile(file)
	return (err == nil || os.IsNotExist(err)) && compose.ParseVars(file, data, have) == nil && maps.Equal(have, want)
}

var envEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", "$$", "\n", `\n`, "\r", `\r`)

func formatVariables(variables map[string]string) (out []byte) {
	for _, name := range state.Keys(variables) {
		out = fmt.Appendf(out, "%s=\"%s\"\n", name, envEscaper.Replace(variables[name]))
	}
	return out
}

// fetchValues has the daemon write the sealed values of a stack to a file, and consumes that.
func (e *Ejection) fetchValues(ctx context.Context, stack string) (values api.DepartingValues, err error) {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	file, err := api.WriteValues.Call(ctx, e.Client, api.ValuesExport{Stack: stack, Actor: e.Actor})
	if err != nil {
		return values, err
	}
	data, err := os.ReadFile(file.Path)
	removeErr := os.Remove(file.Path)
	if err := errors.Join(err, removeErr); err != nil {
		return values, err
	}
	if json.Unmarshal(data, &values) != nil { // its error may quote a value
		return values, errors.New("the daemon's values have an unknown format; upgrade gitopsctl")
	}
	return values, nil
}

// writeValues can be repeated.
func (e *Ejection) writeValues(l *leaving) error {
	owner, err := os.Stat(e.Root)
	if err != nil {
		return err
	}
	private := filepath.Join(e.Root, valuesDir)
	for _, f := range l.values.files {
		if hasContent(f.location(), f.content) {
			continue
		}
		e.Logf("writing %s", f.location())
		if data.IsWithin(f.path, private) {
			if err := preparePrivateDir(private, owner); err != nil {
				return err
			}
		}
		if err := e.makeRoom(f.path); err != nil {
			return err
		}
		if err := writeValueFile(f, owner); err != nil {
			return err
		}
		if f.link == "" {
			continue
		}
		if err := e.makeRoom(f.link); err != nil {
			return err
		}
		target, _ := filepath.Rel(resolve(filepath.Dir(f.link)), resolve(f.path)) // both are absolute
		if err := os.Symlink(target, f.link); err != nil {
			return err
		}
	}
	return nil
}

func hasContent(name string, want []byte) bool {
	have, err := os.ReadFile(name)
	return err == nil && bytes.Equal(have, want)
}

func (e *Ejection) makeRoom(name string) error {
	if err := e.setAside(name, "before-eject", "the checkout's own file"); err != nil {
		return err
	}
	return os.MkdirAll(filepath.Dir(name), 0o755)
}

func preparePrivateDir(dir string, owner os.FileInfo) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
		return fmt.Errorf("%s is not a directory; remove it", dir)
	}
	ignore := filepath.Join(dir, ".gitignore")
	if err := os.Chmod(dir, 0o700); err != nil {
		return err
	}
	if err := copyOwner(owner, dir); err != nil {
		return err
	}
	if err := writeDurably(ignore, []byte("*\n")); err != nil {
		return err
	}
	return copyOwner(owner, ignore)
}

// writeValueFile uses no temporary file, whose name Git might not ignore.
func writeValueFile(f valueFile, owner os.FileInfo) error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = file.Write(f.content); err == nil {
		err = f.setOwnerAndMode(file, owner)
	}
	return errors.Join(err, file.Sync(), file.Close())
}

func (f valueFile) setOwnerAndMode(file *os.File, owner os.FileInfo) error {
	if f.mount == nil {
		return copyOwner(owner, f.path)
	}
	if f.isInCheckout && f.mount.UID == "" {
		if err := copyOwner(owner, f.path); err != nil {
			return err
		}
		return file.Chmod(os.FileMode(f.mount.Mode))
	}
	uid, _ := strconv.Atoi(f.mount.UID) // root by default, as in a task
	gid, _ := strconv.Atoi(f.mount.GID)
	if err := file.Chown(uid, gid); err != nil {
		return err
	}
	return file.Chmod(os.FileMode(cmp.Or(f.mount.Mode, 0o444)))
}
