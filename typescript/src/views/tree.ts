// An immutable sorted map. A change copies only the path to its key, and shares the rest with the former tree.
//
// It is a treap: no node has a higher priority than its parent. The priorities are random, so the depth is logarithmic
// in whichever order the keys arrive.

type Key = string | number;

interface Node<K extends Key, V> {
  readonly key: K;
  readonly value: V;
  readonly priority: number;
  readonly left: Tree<K, V>;
  readonly right: Tree<K, V>;
}

/** The empty tree is `undefined`. */
export type Tree<K extends Key, V> = Node<K, V> | undefined;

/** Engines store integers below this without an allocation. */
const PRIORITIES = 1 << 30;

export function find<K extends Key, V>(tree: Tree<K, V>, key: K): V | undefined {
  while (tree && tree.key !== key) tree = key < tree.key ? tree.left : tree.right;
  return tree?.value;
}

/** The node with the least key. */
export function first<K extends Key, V>(tree: Tree<K, V>): Tree<K, V> {
  while (tree?.left) tree = tree.left;
  return tree;
}

/** Adds a key, or replaces its value. */
export function put<K extends Key, V>(tree: Tree<K, V>, key: K, value: V): Node<K, V> {
  if (!tree) return { key, value, priority: (Math.random() * PRIORITIES) | 0, left: undefined, right: undefined };
  if (key === tree.key) return { key, value, priority: tree.priority, left: tree.left, right: tree.right };

  if (key < tree.key) {
    const left = put(tree.left, key, value);
    if (left.priority <= tree.priority) return above(tree, left, tree.right);
    return above(left, left.left, above(tree, left.right, tree.right));
  }

  const right = put(tree.right, key, value);
  if (right.priority <= tree.priority) return above(tree, tree.left, right);
  return above(right, above(tree, tree.left, right.left), right.right);
}

export function remove<K extends Key, V>(tree: Tree<K, V>, key: K): Tree<K, V> {
  if (!tree) return undefined;
  if (key === tree.key) return join(tree.left, tree.right);
  return key < tree.key
    ? above(tree, remove(tree.left, key), tree.right)
    : above(tree, tree.left, remove(tree.right, key));
}

/** Yields `pick` of each value, in the order of the keys. */
export function* walk<K extends Key, V, R>(tree: Tree<K, V>, pick: (value: V) => R): Generator<R, undefined> {
  const ancestors: Node<K, V>[] = [];
  for (;;) {
    for (; tree; tree = tree.left) ancestors.push(tree);

    const next = ancestors.pop();
    if (!next) return;
    yield pick(next.value);
    tree = next.right;
  }
}

/** All keys of `left` are less than those of `right`. */
function join<K extends Key, V>(left: Tree<K, V>, right: Tree<K, V>): Tree<K, V> {
  if (!left || !right) return left ?? right;
  return left.priority > right.priority
    ? above(left, left.left, join(left.right, right))
    : above(right, join(left, right.left), right.right);
}

/** A copy of a node with other children. */
function above<K extends Key, V>(node: Node<K, V>, left: Tree<K, V>, right: Tree<K, V>): Node<K, V> {
  return { key: node.key, value: node.value, priority: node.priority, left, right };
}
