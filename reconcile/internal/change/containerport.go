package change

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file guesses from the numbers that settings lose whether a server and its caller move a container port.

// remoteAddress matches the address of another host, such as db:5432.
var remoteAddress = regexp.MustCompile(`[\w.-]*[A-Za-z][\w.-]*:\d+\b`)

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
		if c.Effect != manifest.Replace || strings.HasSuffix(c.Path, ".image") {
			continue
		}
		oldOwn, oldRemote := splitWords(c.Old)
		newOwn, newRemote := splitWords(c.New)
		e.ownNumbers = append(e.ownNumbers, missingFrom(oldOwn, newOwn)...)
		e.remotePorts = append(e.remotePorts, missingFrom(oldRemote, newRemote)...)
	}
	return e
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

func (e Edit) mayMovePort() bool {
	isOwn := func(port string) bool { return slices.Contains(e.ownNumbers, port) }
	return e.changesFiles && len(e.open) > 0 || slices.ContainsFunc(e.open, isOwn)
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
