package compose

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/logsink"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *converter) logging(in types.ServiceConfig) manifest.Logging {
	var out manifest.Logging
	if in.Logging == nil {
		return out
	}
	if driver := logsink.Driver(in.Logging.Driver); driver != "" {
		return c.shippedLogging(in, driver)
	}
	switch in.Logging.Driver {
	case "", "json-file", "local":
	case "none":
		out.Off = true
	default:
		c.Notice(in.Name, "logging",
			"log driver %s is not supported; logs stay on the node, where `gitopsctl logs` reads them",
			in.Logging.Driver)
		return out
	}
	var other []string
	for _, key := range sortedKeys(in.Logging.Options) {
		value := in.Logging.Options[key]
		switch key {
		case "max-size":
			size, err := bytesize.Parse(value)
			if err != nil || size < 0 {
				c.Refuse(in.Name, "logging.options.max-size", "%q is not a size such as 10m", value)
			}
			out.MaxSize = size
		case "max-file":
			n, err := strconv.Atoi(value)
			if err != nil || n < 1 || n > 1000 {
				c.Refuse(in.Name, "logging.options.max-file", "%q is not a number from 1 to 1000", value)
			}
			out.MaxFile = n
		default:
			other = append(other, key)
		}
	}
	if len(other) > 0 {
		c.Notice(in.Name, "logging.options",
			"ignored log options: %s; only max-size and max-file are supported", strings.Join(other, ", "))
	}
	return out
}

// protectiveLogOptions matches the values of Loki's options that may mask, drop or reroute lines.
var protectiveLogOptions = map[string]*regexp.Regexp{
	"loki-pipeline-stages":     regexp.MustCompile(`\b(drop|output|replace|tenant)\b`),
	"loki-pipeline-stage-file": regexp.MustCompile(`.`),
	"loki-relabel-config":      regexp.MustCompile(`\b(drop|keep)\b`),
	"loki-proxy-url":           regexp.MustCompile(`.`),
}

// shippedLogging reads a driver that ships logs. Mistakes are warnings, because earlier versions
// deployed such files and the local log loses nothing.
func (c *converter) shippedLogging(in types.ServiceConfig, driver string) manifest.Logging {
	for _, option := range sortedKeys(protectiveLogOptions) {
		if driver == manifest.LogLoki && protectiveLogOptions[option].MatchString(in.Logging.Options[option]) {
			c.Report(manifest.Error, "key-refused", in.Name, "logging.options."+option, "logging.options.%s is not supported: "+
				"all lines would go to loki-url unchanged; remove it, or point loki-url at a collector that applies it", option)
		}
	}
	out, ignored, err := logsink.Parse(driver, in.Logging.Options, in.Labels)
	if err != nil {
		c.Report(manifest.Warn, "log-driver", in.Name, "logging.options", "logs are not sent to %s: %v", driver, err)
		return manifest.Logging{}
	}
	if len(ignored) > 0 {
		c.Notice(in.Name, "logging.options", "ignored log options: %s; see docs/guides/logging.md",
			strings.Join(ignored, ", "))
	}
	return out
}
