interface Props {
  /** The node of each item. Those of unlisted stacks are undefined. */
  nodes: (string | undefined)[];
  value: string;
  onChange: (node: string) => void;
}

/** Selects one of the nodes for which stacks are listed. It is absent if there are none. */
export function NodeFilter({ nodes, value, onChange }: Props) {
  const names = [...new Set([...nodes, value])].filter(Boolean).sort();
  if (names.length === 0) return null;
  return (
    <select aria-label="Node" value={value} onChange={(e) => onChange(e.currentTarget.value)}>
      <option value="">All nodes</option>
      {names.map((name) => (
        <option value={name}>{name}</option>
      ))}
    </select>
  );
}
