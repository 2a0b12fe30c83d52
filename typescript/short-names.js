// Gives short names to the members that only the package itself uses. A minifier cannot tell them from the public ones,
// so it keeps their names, which would add about 300 bytes gzipped to every page. In dist, a comment has the full name.

import ts from 'typescript';

const ENTRIES = /\/src\/(index|store|attention|arrays)\.ts$/;

/** The classes and interfaces of these modules get short names. */
const SHORTENED = /\/src\/(core|calls|topics)\//;

/** Tests import these modules. */
const TESTED_MODULES = /\/src\/(wire\/.*|core\/clock)\.ts$/;

/** Tests reach these members through a client. Add a member here if a new test needs it. */
const TESTED_MEMBERS = ['config', 'connection', 'frames', 'internals', 'link', 'renewal'];

/** In about the order in which a minifier uses them, because that compresses best. */
const LETTERS = [...'tesniraohclufdgwpmybkvxETNSIRAOLHCUDFPMGYBWVKX'];

function walk(node, visit) {
  visit(node);
  ts.forEachChild(node, (child) => void walk(child, visit));
}

/** Whether an identifier is the name of a property, and not that of a variable or type. */
function namesProperty(node) {
  const { parent } = node;
  if (ts.isBindingElement(parent)) {
    return (
      ts.isObjectBindingPattern(parent.parent) &&
      !parent.dotDotDotToken &&
      node === (parent.propertyName ?? parent.name)
    );
  }

  const isMember = ts.isClassElement(parent) || ts.isTypeElement(parent) || ts.isObjectLiteralElement(parent);
  return (isMember || ts.isPropertyAccessExpression(parent)) && node === parent.name;
}

/** The names in all declarations that can be reached from the package's exports. */
function publicNames(checker, sources) {
  const names = new Set();
  const seen = new Set();

  const follow = (symbol) => {
    const target = symbol?.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
    for (const declaration of target?.declarations ?? []) {
      if (sources.includes(declaration.getSourceFile())) visit(declaration);
    }
  };

  const visit = (node) => {
    const isPrivate = ts.isBlock(node) || (node.name && ts.isPrivateIdentifier(node.name));
    const isInternal = ts.isClassElement(node) && ts.getJSDocTags(node).some((tag) => tag.tagName.text === 'internal');
    if (isPrivate || isInternal || seen.has(node)) return;

    seen.add(node);
    ts.forEachChild(node, visit);
    if (!ts.isIdentifier(node)) return;

    if (namesProperty(node)) names.add(node.text);
    follow(checker.getSymbolAtLocation(node));
  };

  for (const entry of sources.filter((file) => ENTRIES.test(file.fileName))) {
    checker.getExportsOfModule(checker.getSymbolAtLocation(entry)).forEach(follow);
  }
  return names;
}

/** Whether a property may be data, such as a key in JSON or in a table, because no class or interface declares it. */
function mayBeData(checker, { parent: member, text }) {
  if (ts.isTypeLiteralNode(member.parent)) return true;
  if (!ts.isObjectLiteralElement(member) || !ts.isObjectLiteralExpression(member.parent)) return false;

  const expected = checker.getContextualType(member.parent);
  const choices = expected?.isUnion() ? expected.types : [expected];
  return !choices.some((type) => type?.getProperty(text));
}

/** Maps full names to short ones. A name is replaced everywhere or nowhere, so structural types still fit. */
function chooseNames(program) {
  const checker = program.getTypeChecker();
  const sources = program.getSourceFiles().filter((file) => !file.isDeclarationFile);
  const kept = new Set([...TESTED_MEMBERS, ...publicNames(checker, sources)]);
  const declared = new Set();
  const uses = new Map();

  for (const file of program.getSourceFiles()) {
    const keepsAll = file.isDeclarationFile || TESTED_MODULES.test(file.fileName);

    walk(file, (node) => {
      if (ts.isStringLiteralLike(node) && !file.isDeclarationFile) kept.add(node.text);
      if (ts.isParameterPropertyDeclaration(node, node.parent)) kept.add(node.name.text);
      if (!ts.isIdentifier(node) || !namesProperty(node)) return;

      if (keepsAll || mayBeData(checker, node)) kept.add(node.text);
      uses.set(node.text, (uses.get(node.text) ?? 0) + 1);

      const owner = node.parent.parent;
      const isDeclaration = ts.isClassDeclaration(owner) || ts.isInterfaceDeclaration(owner);
      if (isDeclaration && SHORTENED.test(file.fileName)) declared.add(node.text);
    });
  }

  const pairs = LETTERS.flatMap((first) => LETTERS.map((second) => first + second));
  const free = [...LETTERS, ...pairs].filter((name) => !uses.has(name));
  const chosen = [...declared].filter((name) => !kept.has(name));

  // The most frequent names become the shortest.
  chosen.sort((one, other) => uses.get(other) - uses.get(one));
  return new Map(chosen.map((name, index) => [name, free[index]]));
}

/** Returns a transformer. It must be the first one, because it reads the parents of the nodes. */
export function shortenNames(program) {
  const names = chooseNames(program);
  const { factory } = ts;

  const shortNameOf = (node) => {
    if (!ts.isIdentifier(node) || !names.has(node.text) || !namesProperty(node)) return undefined;

    const name = ts.setSourceMapRange(factory.createIdentifier(names.get(node.text)), node);
    return ts.addSyntheticTrailingComment(name, ts.SyntaxKind.MultiLineCommentTrivia, ` ${node.text} `);
  };

  return (context) => {
    const visit = (node) => {
      // In `{ name }`, the variable keeps its name.
      const isShorthand = ts.isShorthandPropertyAssignment(node) || (ts.isBindingElement(node) && !node.propertyName);
      const key = isShorthand && shortNameOf(node.name);
      if (!key) return shortNameOf(node) ?? ts.visitEachChild(node, visit, context);

      if (!ts.isBindingElement(node)) return factory.createPropertyAssignment(key, node.name);
      return factory.updateBindingElement(node, undefined, key, node.name, ts.visitNode(node.initializer, visit));
    };
    return visit;
  };
}
