package logship

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	callTimeout = 30 * time.Second
	maxCABytes  = 1 << 20
)

// session is one connection to a receiver.
type session interface {
	// send reports whether the receiver is already known to have the entries.
	send(ctx context.Context, entries []tasklog.Entry) (confirmed bool, err error)
	// confirm returns nil if the receiver has everything that was sent. No send follows it.
	confirm(ctx context.Context) error
	close()
}

// errRejected means that sending the same entries again cannot succeed.
var errRejected = errors.New("the receiver rejected them")

// retryLater is an error with the pause that the receiver asked for.
type retryLater struct {
	error
	after time.Duration
}

func connect(ctx context.Context, src source) (session, error) {
	switch src.Sink.Driver {
	case manifest.LogSyslog:
		return connectSyslog(ctx, src)
	case manifest.LogJournald:
		return connectJournal(ctx, src, journalSocket)
	case manifest.LogLoki:
		return connectLoki(src)
	}
	return nil, fmt.Errorf("unknown log driver %q; upgrade gitopsd on this node", src.Sink.Driver)
}

// source describes a container and its receiver. It is stored next to the log.
type source struct {
	Task          string           `json:"task"`
	Stack         string           `json:"stack"`
	Service       string           `json:"service"`
	Slot          int              `json:"slot"`
	Container     string           `json:"container"`
	ContainerName string           `json:"containerName,omitempty"`
	Image         string           `json:"image"`
	Host          string           `json:"host"`
	Sink          manifest.LogSink `json:"sink"`
	// Values is the secret with the sealed variables in Sink.Receiver, if it has any.
	Values manifest.SecretUse `json:"values,omitzero"`
}

// name returns the name that Docker Compose gives the container.
func (s source) name() string {
	return cmp.Or(s.ContainerName, fmt.Sprintf("%s-%s-%d", s.Stack, s.Container, s.Slot))
}

func (s source) id() string { return strings.ReplaceAll(s.Task, "/", "-") }

func (s source) tag() string { return s.expand(cmp.Or(s.Sink.Tag, "{{.Name}}")) }

func (s source) expand(template string) string {
	return strings.NewReplacer(manifest.LogPlaceholders(s.name(), s.id(), s.Image)...).Replace(template)
}

var nonWord = regexp.MustCompile(`\W`)

// labels returns the user's labels under names that both Loki and the journal accept.
func (s source) labels() map[string]string {
	out := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(s.Sink.Labels)) {
		if valid := strings.TrimLeft(nonWord.ReplaceAllString(name, "_"), "_0123456789"); valid != "" {
			out[valid] = s.expand(s.Sink.Labels[name])
		}
	}
	return out
}

func (s source) tlsConfig() (*tls.Config, error) {
	config, path := &tls.Config{InsecureSkipVerify: s.Sink.SkipVerify}, s.Sink.CAFile
	if path == "" {
		return config, nil
	}
	// Pipes and files in /proc have no size, and reading them may block.
	if info, err := os.Stat(path); err == nil && info.Size() > 0 && info.Size() <= maxCABytes {
		config.RootCAs = x509.NewCertPool()
		if pem, err := os.ReadFile(path); err == nil && config.RootCAs.AppendCertsFromPEM(pem) {
			return config, nil
		}
	}
	return nil, fmt.Errorf("CA file %s is not a PEM file of at most 1 MiB; install it on this node", path)
}

// severity returns the syslog severity of an entry, as in Docker.
func severity(e tasklog.Entry) int {
	const info, failure = 6, 3
	if e.Stream == tasklog.Stdout {
		return info
	}
	return failure
}
