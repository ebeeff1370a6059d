// The editor for JSON, queries, SQL and plain text, on CodeMirror.
import {
  acceptCompletion,
  autocompletion,
  type CompletionContext,
  type CompletionResult,
} from '@codemirror/autocomplete';
import { json } from '@codemirror/lang-json';
import { PostgreSQL, SQLDialect, sql } from '@codemirror/lang-sql';
import { HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { Prec, StateEffect, StateField } from '@codemirror/state';
import { Decoration, EditorView, keymap, placeholder, type DecorationSet } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import { minimalSetup } from 'codemirror';

interface Options {
  text: string;
  language: 'json' | 'query' | 'sql' | 'text';
  /** A field of one line. */
  line: boolean;
  /** Shown while there is no text. */
  hint: string;
  label: string;
  names: () => string[];
  run: () => void;
  changed: (text: string) => void;
}

const WORDS =
  'SELECT FROM WHERE AND OR NOT IN NIN GROUP BY AS TOP COUNT AVG SUM MIN MAX IS_DEFINED IS_STRING IS_NUMBER CONTAINS STARTS_WITH ENDS_WITH LOWER LENGTH INSIDE DISTANCE ARRAY_CONTAINS';
const SQL_WORDS =
  'SELECT DISTINCT FROM WHERE AND OR NOT GROUP ORDER BY HAVING LIMIT JOIN LEFT WITH DESC BETWEEN interval now count avg sum min max time_bucket date_trunc';
const language = SQLDialect.define({
  keywords: `${WORDS.toLowerCase()} for`,
  builtin: 'devices modules true false null undefined',
  doubleQuotedStrings: true,
});

// Custom properties pass the border of the shadow root, so the theme of the page counts here, too.
const look = EditorView.theme({
  '&': { color: 'var(--ink)', backgroundColor: 'transparent', fontSize: '12px' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { fontFamily: 'var(--mono)', fontVariantLigatures: 'none', lineHeight: '20px' },
  '.cm-content': { padding: '10px 6px', caretColor: 'var(--ink)', minHeight: '42px' },
  '&.line .cm-content': { padding: '5px 4px', minHeight: '30px' },
  '.cm-cursor': { borderLeftColor: 'var(--ink)' },
  '&.cm-focused > .cm-scroller > .cm-selectionLayer .cm-selectionBackground, .cm-selectionBackground': {
    background: 'var(--wash)',
  },
  '.cm-placeholder': { color: 'var(--ink3)' },
  '.wrong': { textDecoration: 'underline wavy var(--t1)', textUnderlineOffset: '4px' },
  '.cm-tooltip': {
    background: 'var(--panel)',
    border: '1px solid var(--edge)',
    borderRadius: '6px',
    color: 'var(--ink)',
  },
  '.cm-tooltip-autocomplete > ul > li[aria-selected]': { background: 'var(--wash)', color: 'var(--ink)' },
});
const colours = HighlightStyle.define([
  { tag: [tags.keyword, tags.operatorKeyword], color: 'var(--accent)', fontWeight: '600' },
  { tag: [tags.propertyName, tags.name], color: 'var(--ink)' },
  { tag: [tags.string, tags.number, tags.bool, tags.null], color: 'var(--ink2)' },
]);

/** Marks where a text is wrong; `null` takes the mark away. */
const wrong = StateEffect.define<number | null>();
const marks = StateField.define<DecorationSet>({
  create: () => Decoration.none,
  update: (marked, { docChanged, effects, newDoc }) => {
    const [found] = effects.filter((effect) => effect.is(wrong));
    if (!found) return docChanged ? Decoration.none : marked;
    if (found.value === null || !newDoc.length) return Decoration.none;
    // At the end of the text there is nothing to mark: then it is the last character.
    const from = Math.min(found.value, newDoc.length - 1),
      [word] = /^[\w$.]+/.exec(newDoc.sliceString(from)) ?? [''];
    return Decoration.set(Decoration.mark({ class: 'wrong' }).range(from, from + Math.max(1, word.length)));
  },
  provide: (field) => EditorView.decorations.from(field),
});

export const mark = (editor: EditorView, at: number | undefined): void =>
  editor.dispatch({ effects: wrong.of(at ?? null) });

export function edit(
  root: ShadowRoot,
  { text, language: wanted, line, hint, label, names, run, changed }: Options,
): EditorView {
  const complete = (context: CompletionContext): CompletionResult | null => {
    const word = context.matchBefore(wanted === 'sql' ? /\btags\.[\w.]*|\w+/ : /\[\[[^\]]*|[\w.$-]+/);
    if (!word && !context.explicit) return null;
    const options = [
      ...names().map((name) => ({ label: name, type: 'property' })),
      ...(wanted === 'sql' ? SQL_WORDS : WORDS).split(' ').map((name) => ({ label: name, type: 'keyword', boost: -1 })),
    ];
    return { from: word?.from ?? context.pos, options, validFor: /^[\w.$-]*$/ };
  };
  const ran = () => {
    run();
    return true;
  };
  return new EditorView({
    doc: text,
    root,
    parent: root,
    extensions: [
      minimalSetup,
      wanted === 'json'
        ? json()
        : wanted === 'text'
          ? []
          : [
              sql({ dialect: wanted === 'sql' ? PostgreSQL : language }),
              autocompletion({ override: [complete], icons: false }),
            ],
      Prec.highest(
        keymap.of([
          { key: 'Mod-Enter', run: ran },
          { key: 'Tab', run: acceptCompletion },
        ]),
      ),
      syntaxHighlighting(colours),
      look,
      marks,
      placeholder(hint),
      EditorView.lineWrapping,
      EditorView.editorAttributes.of({ class: line ? 'line' : '' }),
      EditorView.contentAttributes.of({ 'aria-label': label }),
      EditorView.updateListener.of((update) => update.docChanged && changed(update.state.doc.toString())),
    ],
  });
}
