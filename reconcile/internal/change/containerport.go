package change

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file guesses from the numbers that settings lose whether a server and its caller move a container port.
// Only plans use it.

// remoteAddress matches the address of another host, such as db:5432.
var remoteAddress = regexp.MustCompile(`[\w.-]*[A-Za-z][\w.-]*:\d+\b`)

// checkPath matches the fields of a container's health check and probes.
var checkPath = regexp.MustCompile(`^containers\[[^]]*\]\.(health|probe|readiness|startup)\b`)

// Edit summarizes the changes of one service.
type Edit struct {
	open         []string // the ports on which it has listened, without protocol
	ownNumbers   []string // numbers that its settings lose
	remotePorts  []string // those that belong to the address of another host
	changesFiles bool
}

// EditOf returns the summary of some changes. sockets lists where the service listened before them.
func EditOf(changes []manifest.Change, sockets []string) (e Edit) {
	for _, socket := range sockets {
		port, _, _ := strings.Cut(socket, "/")
		e.open = append(e.open, port)
	}
	for _, c := range changes {
		e.changesFiles = e.changesFiles || strings.HasSuffix(c.Path, ".digest")
		c = c.Mask() // a warning must reveal nothing about a secret
		dropsCheck := c.New == "" && checkPath.MatchString(c.Path)
		if c.Effect != manifest.Replace || strings.HasSuffix(c.Path, ".image") || dropsCheck {
			continue
		}
		oldOwn, oldRemote := splitWords(c.Old)
		newOwn, newRemote := splitWords(c.New)
		e.ownNumbers = append(e.ownNumbers, missingFrom(oldOwn, newOwn)...)
		e.remotePorts = append(e.remotePorts, missingFrom(oldRemote, newRemote)...)
	}
	return e
}

// EditBetween is [EditOf] for two specs, which may have different names.
func EditBetween(old, next *manifest.Service, sockets []string) Edit {
	if old.Name != next.Name { // a comparison pairs containers by name
		renamed := *old
		renamed.Name = next.Name
		renamed.Containers = slices.Clone(old.Containers)
		renamed.Containers[0].Name = next.Name
		old = &renamed
	}
	_, fields := manifest.Compare(old, next)
	return EditOf(fields, sockets)
}

// splitWords returns the words of a setting, and apart from them the ports of other hosts.
func splitWords(text string) (words, remotePorts []string) {
	text = remoteAddress.ReplaceAllStringFunc(strings.ReplaceAll(text, "localhost:", ":"), func(address string) string {
		remotePorts = append(remotePorts, address[strings.LastIndexByte(address, ':')+1:])
		return " "
	})
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '.' }
	return strings.FieldsFunc(text, isSeparator), remotePorts
}

func missingFrom(words, others []string) []string {
	return slices.DeleteFunc(words, func(word string) bool { return slices.Contains(others, word) })
}

// MovedContainerPort returns the port of a server that its own changes and those of a caller move together, or "".
func MovedContainerPort(server, caller Edit) string {
	for _, port := range server.open {
		isServerMoved := slices.Contains(server.ownNumbers, port)
		isCallerMoved := slices.Contains(caller.remotePorts, port)
		if slices.Contains(caller.ownNumbers, port) { // it may mean the caller's own port
			isCallerMoved = isCallerMoved || isServerMoved || !slices.Contains(caller.open, port)
		}
		mayServerMove := isServerMoved || server.changesFiles
		mayCallerMove := isCallerMoved || caller.changesFiles
		if mayServerMove && mayCallerMove && (isServerMoved || isCallerMoved) {
			return port
		}
	}
	return ""
}

// closedAddresses returns the names of an updated service with each port on which it listens, and which its settings
// no longer have, such as api:8000.
func (r *Revision) closedAddresses(u Update) (all []Holding) {
	key := state.ServiceKey(u.Stack, u.Service)
	if u.Old == nil || u.Next == nil || !r.View.Services.Has(key) {
		return nil
	}
	for _, socket := range openPorts(r.View, key) {
		port, _, _ := strings.Cut(socket, "/")
		if !setsPort(u.Old, port) || setsPort(u.Next, port) || !setsOtherPort(u.Old, u.Next) {
			continue
		}
		for _, h := range Holdings(u.Next) {
			address := Holding{KindName, h.Network, h.Value + ":" + port}
			if h.Kind == KindName && !slices.Contains(all, address) {
				all = append(all, address)
			}
		}
	}
	return all
}

// ownWords returns the words of a service's variables and commands, without the addresses of other hosts.
func ownWords(spec *manifest.Service) (all []string) {
	for _, s := range settingsOf(spec, nil) {
		words, _ := splitWords(s.text)
		all = append(all, words...)
	}
	return all
}

func setsPort(spec *manifest.Service, port string) bool { return slices.Contains(ownWords(spec), port) }

// setsOtherPort reports whether the settings gain what may be a port. Otherwise the old one may be the image's default.
func setsOtherPort(old, next *manifest.Service) bool {
	return slices.ContainsFunc(missingFrom(ownWords(next), ownWords(old)), func(word string) bool {
		_, err := strconv.ParseUint(word, 10, 16)
		return err == nil
	})
}

// openPorts returns the sockets on which a service listened before its current rollout.
func openPorts(v *state.View, key string) []string {
	if svc := &v.Services.Ref(key).Value; svc.Baseline != nil && svc.Step != state.StepDone {
		return svc.Baseline.Open
	}
	for id, t := range v.TasksOf(key) {
		if r := v.Reports.Ref(id); r != nil && t.Value.Desired == state.DesiredRun && r.Value.Sockets != nil {
			return r.Value.Sockets.Open
		}
	}
	return nil
}
