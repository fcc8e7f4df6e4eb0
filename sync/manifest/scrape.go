package manifest

import (
	"errors"
	"slices"
	"strconv"
	"strings"
)

// ScrapeTarget is where a container serves Prometheus metrics. An empty Path or Scheme selects the
// one in the Prometheus configuration.
type ScrapeTarget struct {
	Port         uint16
	Path, Scheme string
}

// ScrapeTarget reads the prometheus.io labels of the container with an index. The main container
// also has the labels of the service. Port is zero unless the container is to be scraped.
func (s *Service) ScrapeTarget(container int) (ScrapeTarget, error) {
	label := func(name string) string {
		value := s.Containers[container].Labels["prometheus.io/"+name]
		if value == "" && container == 0 {
			value = s.Labels["prometheus.io/"+name]
		}
		return value
	}
	if label("scrape") != "true" || s.Containers[container].InitContainer {
		return ScrapeTarget{}, nil
	}
	port, err := strconv.ParseUint(label("port"), 10, 16)
	if i := slices.IndexFunc(s.Ports, func(p Port) bool { return p.Proto() == "tcp" }); label("port") == "" && i >= 0 {
		port, err = uint64(s.Ports[i].Target), nil
	}
	out := ScrapeTarget{uint16(port), label("path"), label("scheme")}
	switch {
	case err != nil || port == 0:
		return ScrapeTarget{}, errors.New("set the label prometheus.io/port to a port from 1 to 65535")
	case !slices.Contains([]string{"", "http", "https"}, out.Scheme):
		return ScrapeTarget{}, errors.New("set the label prometheus.io/scheme to http or https")
	case slices.ContainsFunc(s.Sensitive, func(path string) bool { return strings.HasSuffix(path, ".io/path") }):
		return ScrapeTarget{}, errors.New("remove the secret variable from the label prometheus.io/path")
	}
	return out, nil
}
