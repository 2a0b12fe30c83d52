// Compiles src into dist, as `tsc` would, but writes the value of each numeric constant where the constant is used.
// Rollup, and so Vite, keeps each constant as a variable, which would add about 400 bytes gzipped to every page.

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import ts from 'typescript';
import { shortenNames } from './short-names.js';

const config = ts.getParsedCommandLineOfConfigFile('tsconfig.build.json', undefined, ts.sys);
const program = ts.createProgram(config.fileNames, config.options);
const checker = program.getTypeChecker();

/** Builds with the same id have the same internal names, so they can share a client. See src/copies.ts. */
function buildId() {
  const hash = createHash('sha256');
  for (const file of ['short-names.js', ...config.fileNames.toSorted()]) hash.update(readFileSync(file));
  return `${JSON.parse(readFileSync('package.json')).version}+${hash.digest('hex').slice(0, 8)}`;
}

/** The number that a name stands for, if it is declared as in `const LIMIT = 64 << 10` at the top of a module. */
function constantOf(node) {
  if (!ts.isIdentifier(node) && !ts.isPropertyAccessExpression(node)) return undefined;

  let symbol = checker.getSymbolAtLocation(node);
  if (symbol?.flags & ts.SymbolFlags.Alias) symbol = checker.getAliasedSymbol(symbol);

  const declaration = symbol?.valueDeclaration;
  if (!declaration || !ts.isVariableDeclaration(declaration) || declaration.name === node) return undefined;

  const { initializer, parent: list } = declaration;
  const isConstant = list.flags & ts.NodeFlags.Const && ts.isSourceFile(list.parent.parent);
  return isConstant && initializer ? valueOf(initializer) : undefined;
}

function valueOf(node) {
  if (ts.isNumericLiteral(node)) return Number(node.text);
  if (!ts.isBinaryExpression(node) || node.operatorToken.getText() !== '<<') return undefined;

  const operands = [node.left, node.right].map(valueOf);
  return operands.includes(undefined) ? undefined : operands[0] << operands[1];
}

function inlineConstants(context) {
  const visit = (node) => {
    // These need the name itself.
    if (ts.isImportDeclaration(node) || ts.isExportDeclaration(node) || ts.isTypeNode(node)) return node;
    if (ts.isShorthandPropertyAssignment(node)) return node;

    if (ts.isVariableDeclaration(node) && node.initializer?.text === 'SINEW_BUILD') {
      const id = ts.factory.createStringLiteral(buildId());
      return ts.factory.updateVariableDeclaration(node, node.name, undefined, undefined, id);
    }

    const value = constantOf(node);
    if (value === undefined) return ts.visitEachChild(node, visit, context);

    const literal = ts.factory.createNumericLiteral(value);
    return ts.addSyntheticTrailingComment(literal, ts.SyntaxKind.MultiLineCommentTrivia, ` ${node.getText()} `);
  };
  return visit;
}

/** A minifier joins neighbouring declarations only if they have the same keyword. That saves about 70 bytes. */
function declareWithLet(context) {
  const visit = (original) => {
    const node = ts.visitEachChild(original, visit, context);
    const isConst =
      ts.isVariableDeclarationList(node) && (node.flags & ts.NodeFlags.BlockScoped) === ts.NodeFlags.Const;
    return isConst ? ts.factory.createVariableDeclarationList(node.declarations, ts.NodeFlags.Let) : node;
  };

  // Engines and bundlers optimise the constants at the top of a module, so those stay.
  const visitStatement = (node) => (ts.isVariableStatement(node) ? node : visit(node));
  return (file) => ts.visitEachChild(file, visitStatement, context);
}

const problems = [...config.errors, ...ts.getPreEmitDiagnostics(program)];
if (problems.length === 0) {
  const before = [shortenNames(program), inlineConstants, declareWithLet];
  problems.push(...program.emit(undefined, undefined, undefined, false, { before }).diagnostics);
}

const host = { getCanonicalFileName: String, getCurrentDirectory: process.cwd, getNewLine: () => '\n' };
process.stderr.write(ts.formatDiagnostics(problems, host));
process.exitCode = problems.length > 0 ? 1 : 0;
