package restic

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// markerTag distinguishes snapshots of gitopsd from others in the same repository.
const markerTag = "gitopsd"

// diskTag names the tags with the disk space of each volume.
const diskTag = "disk"

// leftOutTag names the tags with the paths that are left out of each volume.
const leftOutTag = "without"

// startTag has the time at which the backup began to read. For a dump, restic's own time is that of its end.
const startTag = "start"

// storedSnapshot is an element of the output of `restic snapshots --json`.
type storedSnapshot struct {
	ID       string    `json:"id"`
	Time     time.Time `json:"time"`
	Hostname string    `json:"hostname"`
	Tags     []string  `json:"tags"`
	Summary  message   `json:"summary"`
}

func taggedFields(s *api.Snapshot) (scalars map[string]*string, tables map[string]map[string]string) {
	return map[string]*string{
		"cluster":     &s.Cluster,
		"node":        &s.NodeID,
		"source":      &s.Source,
		"stack":       &s.Stack,
		"service":     &s.Service,
		"replica":     &s.Replica,
		"operation":   &s.Operation,
		"trigger":     &s.Trigger,
		"consistency": (*string)(&s.Consistency),
		"suspect":     &s.Suspect,
		"ref":         &s.Revision.Ref,
		"commit":      &s.Revision.Commit,
	}, map[string]map[string]string{"image": s.Images, "volume": s.Volumes}
}

var keepReadable = strings.NewReplacer("%2F", "/", "%3A", ":", "%40", "@")

// encodeTag joins fields with "=". restic splits tags at commas and trims spaces, so they are escaped.
func encodeTag(fields ...string) string {
	for i, field := range fields {
		fields[i] = keepReadable.Replace(url.QueryEscape(field))
	}
	return strings.Join(fields, "=")
}

func encodeTags(s *api.Snapshot) []string {
	tags := []string{markerTag}
	scalars, tables := taggedFields(s)
	for name, value := range scalars {
		if *value != "" {
			tags = append(tags, encodeTag(name, *value))
		}
	}
	for name, table := range tables {
		for key, value := range table {
			tags = append(tags, encodeTag(name, key, value))
		}
	}
	for name, bytes := range s.DiskBytes {
		tags = append(tags, encodeTag(diskTag, name, strconv.FormatInt(bytes, 10)))
	}
	for name, paths := range s.LeftOut {
		for _, path := range paths {
			tags = append(tags, encodeTag(leftOutTag, name, path))
		}
	}
	if !s.Time.IsZero() {
		tags = append(tags, encodeTag(startTag, s.Time.UTC().Format(time.RFC3339Nano)))
	}
	slices.Sort(tags)
	return tags
}

func (stored storedSnapshot) decode(repository string) api.Snapshot {
	s := api.Snapshot{
		ID: stored.ID, Repository: repository, Time: stored.Time.UTC(), Node: stored.Hostname,
		Bytes: stored.Summary.Size, Added: stored.Summary.Added,
		Images: map[string]string{}, Volumes: map[string]string{},
	}
	scalars, tables := taggedFields(&s)
	for _, tag := range stored.Tags {
		fields := strings.Split(tag, "=")
		for i := range fields {
			fields[i], _ = url.QueryUnescape(fields[i]) // a tag that a user added may be anything
		}
		if scalar := scalars[fields[0]]; scalar != nil && len(fields) == 2 {
			*scalar = fields[1]
		}
		if table := tables[fields[0]]; table != nil && len(fields) == 3 {
			table[fields[1]] = fields[2]
		}
		if fields[0] == startTag && len(fields) == 2 {
			if start, err := time.Parse(time.RFC3339Nano, fields[1]); err == nil {
				s.Time = start
			}
		}
		if fields[0] == leftOutTag && len(fields) == 3 {
			if s.LeftOut == nil {
				s.LeftOut = map[string][]string{}
			}
			s.LeftOut[fields[1]] = append(s.LeftOut[fields[1]], fields[2])
		}
		if fields[0] == diskTag && len(fields) == 3 {
			if s.DiskBytes == nil {
				s.DiskBytes = map[string]int64{}
			}
			s.DiskBytes[fields[1]], _ = strconv.ParseInt(fields[2], 10, 64) // 0 means unknown
		}
	}
	return s
}
