// Package logsink converts the options of Docker's log drivers for syslog, journald and Loki, which Compose, Nomad
// and ECS files all use.
package logsink

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of the metadata that is sent with every line.
const (
	maxLogLabels = 32
	maxLogValue  = 1024
)

var (
	// syslogFacilities are in the order of their numbers (RFC 5424, section 6.2.1).
	syslogFacilities = strings.Fields(`kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit
		alert clock local0 local1 local2 local3 local4 local5 local6 local7`)
	// syslogSockets are the only Unix sockets allowed, because the agent connects as root.
	syslogSockets = []string{"/dev/log", "/run/systemd/journal/dev-log", "/run/systemd/journal/syslog"}
	spacedAction  = regexp.MustCompile(`\{\{\s*(\.\w+)\s*\}\}`)
)

// logOptions are the options that have not been read yet.
type logOptions map[string]string

func (o logOptions) take(key string) string {
	defer delete(o, key)
	return o[key]
}

// Driver returns the driver's name if it ships logs, or "".
func Driver(driver string) string {
	switch name, _, _ := strings.Cut(driver, ":"); name {
	case manifest.LogSyslog, manifest.LogJournald, manifest.LogLoki:
		return name
	case "grafana/loki-docker-driver":
		return manifest.LogLoki
	}
	return ""
}

// Parse converts the options of a driver that [Driver] returned. labels are those of the container. It also
// returns the options that have no effect, sorted.
func Parse(driver string, given, labels map[string]string) (out manifest.Logging, ignored []string, err error) {
	options := logOptions(maps.Clone(given))
	out.Sink = &manifest.LogSink{Driver: driver, Tag: options.take("tag"), Labels: map[string]string{}}
	switch driver {
	case manifest.LogSyslog:
		err = options.readSyslog(out.Sink)
	case manifest.LogLoki:
		err = options.readLoki(out.Sink)
	}
	if err = cmp.Or(err, options.readLabels(out.Sink, labels), options.readRetention(&out)); err != nil {
		return manifest.Logging{}, nil, err
	}
	if options["mode"] == "non-blocking" { // shipping never blocks
		delete(options, "mode")
	}
	return out, slices.Sorted(maps.Keys(options)), nil
}

func (o logOptions) readSyslog(sink *manifest.LogSink) error {
	sink.Receiver, sink.Format = o.take("syslog-address"), o.take("syslog-format")
	if sink.Receiver != "" && !isSyslogAddress(sink.Receiver) {
		return errors.New("invalid syslog-address; use tcp://, tcp+tls:// or udp:// with HOST:PORT, or unix:///dev/log")
	}
	if !slices.Contains([]string{"", "rfc3164", "rfc5424", "rfc5424micro"}, sink.Format) {
		return fmt.Errorf("unknown syslog-format %q; use rfc3164, rfc5424 or rfc5424micro", sink.Format)
	}
	facility := cmp.Or(o.take("syslog-facility"), "daemon")
	number, err := strconv.Atoi(facility)
	if err != nil {
		number = slices.Index(syslogFacilities, facility)
	}
	if number < 0 || number >= len(syslogFacilities) {
		return fmt.Errorf("unknown syslog-facility %q; use a name such as daemon or local0", facility)
	}
	sink.Facility = number
	return o.readTLS(sink, "syslog-tls-ca-cert", "syslog-tls-skip-verify")
}

func isSyslogAddress(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	if u.Scheme == "unix" || u.Scheme == "unixgram" {
		return slices.Contains(syslogSockets, u.Path)
	}
	return slices.Contains([]string{"tcp", "tcp+tls", "udp"}, u.Scheme) && u.Hostname() != ""
}

func (o logOptions) readLoki(sink *manifest.LogSink) error {
	sink.Receiver, sink.Tenant = o.take("loki-url"), o.take("loki-tenant-id")
	address := sink.Receiver
	for _, sealed := range manifest.Placeholders(address) { // only the node learns these values
		if strings.HasPrefix(address, sealed) {
			address = "https://" + address
		}
		address = strings.Replace(address, sealed, "0", 1)
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || !slices.Contains([]string{"http", "https"}, u.Scheme) {
		return errors.New("loki-url is missing or invalid; use a URL such as http://localhost:3100/loki/api/v1/push")
	}
	for pair := range strings.SplitSeq(cmp.Or(o.take("loki-external-labels"), "container_name={{.Name}}"), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		if name == "" || value == "" {
			return errors.New("invalid loki-external-labels; use NAME=VALUE pairs separated by commas")
		}
		if sink.Labels[name], err = logTemplate(value); err != nil {
			return fmt.Errorf("loki-external-labels: %w", err)
		}
	}
	return o.readTLS(sink, "loki-tls-ca-file", "loki-tls-insecure-skip-verify")
}

func (o logOptions) readTLS(sink *manifest.LogSink, caKey, skipKey string) (err error) {
	if sink.CAFile = o.take(caKey); sink.CAFile != "" && !path.IsAbs(sink.CAFile) {
		return fmt.Errorf("%s must be an absolute path on the node", caKey)
	}
	if sink.SkipVerify, err = strconv.ParseBool(cmp.Or(o.take(skipKey), "false")); err != nil {
		return fmt.Errorf("%s must be true or false", skipKey)
	}
	return nil
}

// readLabels checks the tag and copies the container labels that the labels option selects.
func (o logOptions) readLabels(sink *manifest.LogSink, labels map[string]string) (err error) {
	if sink.Tag, err = logTemplate(sink.Tag); err != nil {
		return fmt.Errorf("tag: %w", err)
	}
	if sink.Driver == manifest.LogSyslog {
		return nil
	}
	for name := range strings.SplitSeq(o.take("labels"), ",") {
		if name = strings.TrimSpace(name); labels[name] != "" {
			sink.Labels[name] = labels[name]
		}
	}
	for _, value := range sink.Labels {
		if len(sink.Labels) > maxLogLabels || len(value) > maxLogValue {
			return fmt.Errorf("labels exceed the limit; use at most %d of %d bytes each", maxLogLabels, maxLogValue)
		}
	}
	return nil
}

// logTemplate normalizes the placeholders in a text.
func logTemplate(text string) (string, error) {
	text = spacedAction.ReplaceAllString(text, "{{$1}}")
	rest := strings.NewReplacer(manifest.LogPlaceholders("", "", "")...).Replace(text)
	if strings.Contains(rest, "{{") || len(text) > maxLogValue {
		return "", fmt.Errorf("unsupported template; use at most %d bytes and only "+
			"{{.Name}}, {{.ID}}, {{.FullID}}, {{.ImageName}} and {{.DaemonName}}", maxLogValue)
	}
	return text, nil
}

// readRetention reads the size of the local copy, which Docker calls the cache.
func (o logOptions) readRetention(out *manifest.Logging) (err error) {
	size := cmp.Or(o.take("max-size"), o.take("cache-max-size"))
	if out.MaxSize, err = bytesize.Parse(size); err != nil || out.MaxSize < 0 {
		return fmt.Errorf("max-size %q is not a size such as 10m", size)
	}
	if files := cmp.Or(o.take("max-file"), o.take("cache-max-file")); files != "" {
		if out.MaxFile, err = strconv.Atoi(files); err != nil || out.MaxFile < 1 || out.MaxFile > 1000 {
			return fmt.Errorf("max-file %q is not a number from 1 to 1000", files)
		}
	}
	return nil
}
